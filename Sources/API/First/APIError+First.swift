import Base
import Routing

extension APIError {
    /// As FIRST says it.
    var firstBody: String {
        let (code, message, info) = (self.code, self.message, self.info)
        guard code != "missing_token" else {
            return JSONWriter.object {
                $0.field("detail", "Error: Missing ('Authorization': 'Bearer <your-access-token>') in request headers.")
            }
        }
        return
            #"{"error":{"code":"\#(jsonEscaped(code ?? "internal_error"))","message":"\#(jsonEscaped(message))","info":\#(info)}}"#
    }

    /// The same error under FIRST's code, where it has one, and its status for whoever may not: scripts go by both. What FIRST has one
    /// word for, but this node several, is told apart in `info`.
    var inFirstsWords: APIError {
        let (status, code) = (self.status, self.code)
        var error = self
        switch (status, code) {
        case (401, "missing_token"): break
        case (401, _), (403, _):
            error.status = 401
            error.code = "unauthorized"
        case (404, "model_not_found"), (404, "site_not_allowed"): error.code = "endpoint_not_found"
        case (429, _): error.code = "too_many_requests"
        case (504, "deadline_exceeded"): error.code = "request_timeout"
        case (502, _), (503, "model_not_running"), (503, "mesh_overloaded"), (503, "authentication_unavailable"), (504, _):
            error.code = "internal_endpoint_error"
        default: break
        }
        if status >= 429, error.code != code {
            error.info = JSONWriter.object {
                $0.field("reason", code)
                if self.tellsEta { $0.field("eta_seconds", self.etaSeconds) }
            }
        }
        return error
    }
}
