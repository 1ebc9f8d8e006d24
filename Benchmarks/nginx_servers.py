"""The `server` blocks of nginx as the backend of scripts/bench proxy, and as the proxy that it compares."""

import json

from ways import AGENT, ANSWER, FAR, FAR_AGENT, MODEL


def nginx_text(value: object) -> str:
    """A JSON value as a quoted string of nginx's configuration."""
    text = json.dumps(value).replace("\\", "\\\\").replace("'", "\\'")
    assert "$" not in text
    return f"'{text}'"


def backend_server(port: int) -> str:
    models = {
        "object": "list",
        "data": [
            {"id": name, "object": "model", "created": 1, "owned_by": "bench", "max_model_len": 1000000}
            for name in (MODEL, FAR, AGENT, FAR_AGENT)
        ],
    }
    return f"""
    server {{
        listen 127.0.0.1:{port} backlog=1024;
        location = /health {{ return 200 '{{"status":"ok"}}'; }}
        location = /v1/models {{ return 200 {nginx_text(models)}; }}
        location = /v1/chat/completions {{ return 200 {nginx_text(ANSWER)}; }}
    }}"""


def reading_server(port: int, backend: int) -> str:
    """nginx answers `return` before it has read a body. This one reads it, and then asks the backend without it."""
    return f"""
    upstream answers {{ server 127.0.0.1:{backend}; keepalive 128; keepalive_requests 100000000; }}
    server {{
        listen 127.0.0.1:{port} backlog=1024;
        location / {{
            proxy_pass http://answers;
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            proxy_pass_request_body off;
            proxy_set_header Content-Length "";
        }}
    }}"""


TLS_SERVER = """
        ssl_certificate node.pem; ssl_certificate_key node.key; ssl_protocols TLSv1.3;
        ssl_client_certificate node.pem; ssl_verify_client on;"""
TLS_CLIENT = """
            proxy_ssl_certificate node.pem; proxy_ssl_certificate_key node.key; proxy_ssl_protocols TLSv1.3;
            proxy_ssl_trusted_certificate node.pem; proxy_ssl_verify on; proxy_ssl_name node;"""


def proxy_server(
    port: int, backend: int, *, tls_server: bool = False, tls_client: bool = False, streams: bool = False
) -> str:
    return f"""
    upstream backend {{ server 127.0.0.1:{backend}; keepalive 128; keepalive_requests 100000000; }}
    server {{
        listen 127.0.0.1:{port} {"ssl " if tls_server else ""}backlog=1024;{TLS_SERVER if tls_server else ""}
        location / {{
            proxy_pass {"https" if tls_client else "http"}://backend;
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            proxy_buffering {"off" if streams else "on"};{TLS_CLIENT if tls_client else ""}
        }}
    }}"""
