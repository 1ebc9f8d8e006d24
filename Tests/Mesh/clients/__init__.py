"""What users run: frameworks, `meshnode setup`, `meshnode connect` and the users' page."""
