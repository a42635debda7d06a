apiVersion: authentication.k8s.io/v1
kind: TokenReview
metadata: {}
spec: {token: unknown, audiences: [vault]}
