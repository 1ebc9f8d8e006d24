/// What `/mesh/topology` says of a healthy federation of two sites.
package let healthyTopology = """
    {"federation":"f","self":{"site":"a","node":"a1"},"at":"2026-12-19T12:00:00Z","sites":[
    {"site":"a","nodes":[{"generation":1,"node":"a1","state":"alive","draining":false,"version":"1.0",
     "certificateExpires":"2026-12-23T12:00:00Z"}],
     "models":[{"id":"m","state":"running","backend":"openai","slots":4,"running":1,"waiting":0}]},
    {"site":"b","nodes":[{"generation":1,"node":"b1","state":"alive","draining":false,"version":"1.0",
     "certificateExpires":"2026-12-23T12:00:00Z"}],
     "models":[{"id":"n","state":"running","backend":"openai","slots":2,"running":2,"waiting":0}]}],
    "linked":[],"federationLinks":[],"links":[{"from":"a/a1","to":"b/b1","state":"up","rttMilliseconds":3}]}
    """
