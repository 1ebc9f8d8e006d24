import Base
import API
import Configuration
import NodeCore
import Routing

/// Access control for the node: API keys, logins, access rules, the operator's blocks, and the audit log's routes.
package struct AccessCapability: Capability {
    package let node: NodeContext
    package let access: NodeAccess
    let logins = LoginStates()

    package init(_ node: NodeContext, _ access: NodeAccess) {
        (self.node, self.access) = (node, access)
        api.policy.replace(with: EntryPolicy(configuration))
    }

    package func register(in registry: inout Registry) {
        registerKeys(in: &registry)
        registerLogin(in: &registry)
        registerDiscovery(in: &registry)
        registerPolicy(in: &registry)
        registerBlocks(in: &registry)
        registerAudit(in: &registry)
        registry.personalData.append(access.keys)
        registry.databaseWriters.append(audit)
        registry.metrics.append {
            $0.gauge("meshnode_api_keys", "API keys stored at this node.", access.keys.list(of: nil).count)
        }
    }

    package func prepareReload(_ next: NodeConfiguration) -> () -> Void {
        {
            access.adopt(next)
            api.policy.replace(with: EntryPolicy(next))
            PolicyDigests.note(next, audit, log)
        }
    }
}
