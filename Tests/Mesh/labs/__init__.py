"""A lab's node: installing it, `meshnode share`, and adding models and people."""
