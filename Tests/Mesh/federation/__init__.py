"""Between sites: joining and leaving, trust, links, gossip and the network."""
