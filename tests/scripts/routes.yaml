# Paths that look like routes and are none.
- {name: namespaces within one, do: "GET /api/v1/~/namespaces"}
- {name: a namespace within another, do: "DELETE /api/v1/~/namespaces/kube-node-lease?dryRun=All"}
- {name: below a subresource, do: "GET /api/v1/~/status/more"}
- {name: delete by the path of a watch, do: "DELETE /api/v1/watch/~/secrets"}
- {name: the core group by its empty name, do: "GET /apis//v1/~/secrets"}
- {name: two slashes, do: "GET //api/v1/~/secrets"}
- {name: below the version, do: "GET /version/more"}
