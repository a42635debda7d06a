release: first
minReplicas: 1
