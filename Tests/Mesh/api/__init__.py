"""The APIs of OpenAI, Anthropic and FIRST, as their SDKs and plain HTTP meet them."""
