import Base
import Dialects
import Gossip
import Selection
import Testing
import Transport

@testable import ServerProfiles

@Suite struct FirstGatewayTests {
    @Test(arguments: [
        ("It is unavailable.", #"{"sophia":"until Friday"}"#, ModelState.maintenance),
        ("Model m is starting.", #"{"sophia":"until Friday"}"#, .starting), ("Not available yet.", "{}", .starting),
    ])
    func aNoticeIsMaintenanceUnlessTheModelStartsElsewhere(message: String, notices: String, state: ModelState) {
        let body = #"{"error":{"message":"\#(message)","info":{"startup_eta_sec":null,"maintenance_notices":\#(notices)}}}"#
        let gateway = FirstGateway(path: "", version: .two(deployment: nil))
        #expect(gateway.absence(in: ErrorBody(status: 503, body: Array(body.utf8)))?.state == state)
    }
}
