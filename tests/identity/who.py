"""Scenes of authentication."""

import base64
import json
import re
import ssl
import subprocess
import time

from stage import b64, certificate, jwk, openssl, read, say, sign, tls, until, write

ISSUER = "https://kubernetes.default.svc.cluster.local"
REFUSED = "401 Unauthorized"
ACCOUNTS, SECRETS = "/api/v1/~/serviceaccounts", "/api/v1/~/secrets"
PUBLISHED = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication"
NOW = int(time.time())


def configuration(outside, username="'oidc:' + claims.sub"):
    return write("authentication.yaml", {
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "anonymous": {"enabled": True, "conditions": [{"path": "/livez"}]},
        "jwt": [{
            "issuer": {"url": outside.url, "certificateAuthority": read("stranger.crt"), "audiences": ["a", "b"], "audienceMatchPolicy": "MatchAny"},
            "claimValidationRules": [{"claim": "hd", "requiredValue": "example"}, {"expression": "!has(claims.banned)", "message": "banned"}],
            "claimMappings": {
                "username": {"expression": username}, "groups": {"expression": "claims.roles.split(',').map(role, role)"}, "uid": {"claim": "sub"},
                "extra": [
                    {"key": "example.com/tenant", "valueExpression": "claims.?tenant.orValue('')"},
                    {"key": "example.com/escaped", "valueExpression": "has(claims.a__dot__b) ? claims.a__dot__b[0].?c__dash__d.orValue('') : ''"},
                ],
            },
            "userValidationRules": [{"expression": "user.groups.all(g, !g.startsWith('system:'))", "message": "reserved"}],
        }],
    })


def of_issuer(outside, **changes):
    return {"iss": outside.url, "aud": "a", "sub": "ann", "exp": NOW + 3600, "hd": "example", "roles": "x,y", **changes}


def claims_of(token):
    return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def issue(api, account="default", **spec):
    return api.must(f"POST {ACCOUNTS}/{account}/token", {"spec": spec})["status"]["token"]


def forged(api, kind, claims):
    head, _, signature = sign(claims).split(".")
    for what, token in {
        "alg none": sign(claims, "none"),
        "the public key as a secret": sign(claims, "HS256"),
        "unsigned": f"{head}.{b64(claims)}.",
        "altered": f"{head}.{b64({**claims, 'exp': NOW + 9999})}.{signature}",
        "a key of its own": sign(claims, "ES384", jwk=jwk("ES384")),
        "a critical extension": sign(claims, crit=["x"], x=1),
        "another issuer": sign({**claims, "iss": "https://elsewhere"}),
        "another audience": sign({**claims, "aud": "other"}),
        "expired": sign({**claims, "exp": NOW - 600}),
        "early": sign({**claims, "nbf": NOW + 3000}),
    }.items():
        say(f"{kind}, {what}", api.who(token))


def certificates(api):
    say("anonymous", [api.outcome(f"GET {path}", by=tls()) for path in ["/livez", "/version", "/livez/../api"]])
    for what, shown in {
        "groups and uid": certificate("/CN=ann/O=x/O=y/k8sUid=7"),
        "two uids": certificate("/CN=ann/k8sUid=7/k8sUid=8"),
        "two names": certificate("/CN=root/CN=ann"),
        "no name": certificate("/O=system:masters"),
        "in UTF-16": certificate("/CN=jörg/O=büro", mask="MASK:0x800"),
        "in Latin-1": certificate("/CN=jörg", mask="MASK:0x4"),
        "for servers": certificate("/CN=ann", extension="extendedKeyUsage=serverAuth"),
    }.items():
        say(f"certificate, {what}", api.who(shown))
    for kind, form in {"certificate": {}, "certificate without extensions": {"extension": None}}.items():
        for what, how in {"good": {}, "foreign": {"by": "stranger"}, "expired": {"more": ["-days", "-1"]}, "SHA-1": {"more": ["-sha1"]}}.items():
            say(f"{kind}, {what}", api.who(certificate("/CN=ann", **form, **how)))
    named = {"X-User": "bob", "X-Remote-Group": "g", "X-Remote-Uid": "9", "X-Remote-Extra-a%2Fb": "c"}
    say("front proxy", api.who(certificate("/CN=gate", "proxies"), named))
    say("front proxy, for itself", api.who(certificate("/CN=gate", "proxies")))
    say("front proxy, another name", api.who(certificate("/CN=other", "proxies"), named))
    say("front proxy, a client", api.who(certificate("/CN=gate"), named))
    say("front proxy, no certificate", api.who(tls(), named))


def bound_tokens(api):
    claims = claims_of(issue(api))
    say("account", api.who(sign(claims)))
    forged(api, "account", claims)
    say("review, expired", api.review(sign({**claims, "exp": NOW - 600})))
    say("review, unknown key", api.review(sign(claims, kid="other")))
    say("review, for another", api.review(issue(api, audiences=["vault"])))
    say("review, by that other", api.review(issue(api, audiences=["vault"]), "vault", "x")["audiences"])
    api.create(SECRETS, "bond")
    bond = {"apiVersion": "v1", "kind": "Secret", "name": "bond"}
    tokens = [issue(api, boundObjectRef=bond) for _ in range(2)]
    api.must(f"DELETE {SECRETS}/bond")
    say("review, its secret is gone", until(lambda: api.review(tokens[0]).get("error")))
    api.create(SECRETS, "bond")
    say("review, its secret is another", api.review(tokens[1]))
    protocol = "base64url.bearer.authorization.k8s.io." + b64(issue(api).encode())
    for what, offered in {"among others": f"{protocol}, x", "alone": protocol, "twice": f"{protocol}, {protocol}, x"}.items():
        headers = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-protocol": offered}
        say(f"token as a subprotocol, {what}", api.outcome("GET /api", by=tls(), headers=headers))
    say("no tokens", [api.who(token) for token in ["a.b.c", "..", "\xff", "e30." + b64(b"[" * 30000) + ".", "x" * 100000]])


def kept_tokens(api):
    api.create(ACCOUNTS, "robot", secrets=[{"name": "listed"}])
    for name, labels in {"kept": {}, "listed": {}, "old": {"kubernetes.io/legacy-token-invalid-since": "2020-01-01"}}.items():
        metadata = {"annotations": {"kubernetes.io/service-account.name": "robot"}, "labels": labels}
        api.create(SECRETS, name, type="kubernetes.io/service-account-token", metadata=metadata)
        data = until(lambda: api.must(f"GET {SECRETS}/{name}").get("data"))
        token = base64.b64decode(data["token"]).decode()
        say(f"secret {name}", [sorted(data), api.who(token), api.warning, sorted(api.must(f"GET {SECRETS}/{name}")["metadata"]["labels"])])
    say("its claims", claims_of(token))
    say("not the one in the secret", api.review(sign(claims_of(token))))
    api.must(f"DELETE {SECRETS}/listed")
    until(lambda: "secrets" not in api.must(f"GET {ACCOUNTS}/robot"))
    api.must(f"DELETE {ACCOUNTS}/robot")
    until(lambda: api.ask(f"GET {SECRETS}/old")[0] == 404)
    say("the secret went with its account", api.review(sign(claims_of(token), "RS384")))
    for name, groups in {"joiner": "system:bootstrappers:x", "master": "system:masters"}.items():
        data = {"token-id": name, "token-secret": "0" * 16, "usage-bootstrap-authentication": "true", "auth-extra-groups": groups}
        api.create("/api/v1/namespaces/kube-system/secrets", f"bootstrap-token-{name}", type="bootstrap.kubernetes.io/token", stringData=data)
    until(lambda: api.who("joiner." + "0" * 16) != REFUSED)
    say("bootstrap", [api.who(token) for token in ["joiner." + "0" * 16, "joiner." + "1" * 16, "master." + "0" * 16]])
    say("bootstrap, for another", api.review("joiner." + "0" * 16, "vault"))


def issuers(api, outside):
    until(lambda: api.who(sign(of_issuer(outside))) != REFUSED)
    say("oidc", api.who(sign(of_issuer(outside, tenant="t", jti="1"), kid="RSA")))
    say("oidc, escaped names", api.who(sign(of_issuer(outside, **{"a.b": [{"c-d": "found"}]}))))
    say("oidc, algorithms", [api.outcome("GET /api", by=sign(of_issuer(outside), alg)) for alg in ["RS512", "PS256", "ES256", "ES512"]])
    forged(api, "oidc", of_issuer(outside))
    say("oidc, without an end", api.who(sign(of_issuer(outside, exp=None))))
    for change in [{"aud": "c"}, {"hd": "other"}, {"hd": None}, {"banned": 1}, {"roles": "system:masters"}, {"roles": None}]:
        say(f"oidc, {change}", api.review(sign(of_issuer(outside, **change)))["error"])


def token_file(program):
    of_controllers = "" if program else read("data/pki/tokens.csv")
    return write("tokens.csv", of_controllers + 'one,first,0\none,ann,1\r\n\n,nobody,0\ntwo,"b""b",2,"x,y",z\n')


def fixed_tokens(api):
    say("fixed tokens", [api.who(token) for token in ["one", "two", "on"]])
    say("fixed tokens, reviews", [api.review("one"), api.review("one", "vault")])


def token_webhook(api, outside):
    user = {"username": "eve", "uid": "3", "groups": ["g"], "extra": {"k": ["v"]}}
    outside.statuses.update(known={"authenticated": True, "user": user}, unproven={"user": user, "error": "no"}, garbled="?")
    outside.statuses["foreign"] = {"authenticated": True, "user": user, "audiences": ["vault"]}
    say("token webhook", [api.who(token) for token in ["known", "unproven", "foreign", "garbled"]])
    say("token webhook, reviews", [api.review("known")["audiences"], api.review("foreign", "vault")["audiences"], api.review("unproven")])
    say("token webhook, asked once", outside.asked_about("known"))


def changes(api, outside):
    outside.pages["/keys"]["keys"].append(jwk("ES384"))
    configuration(outside, "'new:' + claims.sub")
    write("client-authorities.crt", read("clients.crt") + read("stranger.crt"))
    stranger = certificate("/CN=ann", "stranger")
    until(lambda: api.who(stranger) != REFUSED and api.reloads("authentication", "success"))
    configuration(outside, "claims.email")
    until(lambda: api.reloads("authentication", "failure"))
    until(lambda: api.who(sign(of_issuer(outside), "ES384", kid="ES384")) != REFUSED)
    say("a new key, a good change and a bad one", api.who(sign(of_issuer(outside), "ES384", kid="ES384")))


def by_flags(api, outside, earlier):
    say("anonymous by default", [api.outcome(f"GET {path}", by=tls()) for path in [
        "/readyz", "/version", "/api", "/statusz", "/flagz", "/openid/v1/jwks", "/api/v1/namespaces/kube-public/configmaps/cluster-info"]])
    until(lambda: api.who(sign(of_issuer(outside))) != REFUSED)
    say("oidc by flags", [api.who(sign(of_issuer(outside, **change), alg)) for alg, change in [("RS256", {}), ("ES256", {}), ("RS256", {"hd": "x"})]])
    outside.pages["/rolesBearer pass"] = sign(of_issuer(outside, roles=["far"]))
    source = {"endpoint": outside.url + "/roles", "access_token": "pass"}
    distributed = sign(of_issuer(outside, roles=None, _claim_names={"roles": "s"}, _claim_sources={"s": source}))
    until(lambda: api.who(distributed) != REFUSED)
    say("groups from elsewhere", api.who(distributed))
    token = issue(api, expirationSeconds=99999)
    say("shortened", [api.warning, claims_of(token)["exp"] - claims_of(token)["iat"]])
    say("tokens of the former and the new key and issuer", [[claims_of(one)["iss"], api.review(one)["audiences"]] for one in [earlier, token]])
    say("discovery", api.must("GET /.well-known/openid-configuration", by=token))
    published = [key.get("n") or key["x"] for key in api.must("GET /openid/v1/jwks", by=token)["keys"]]
    say("both keys are published", [jwk("RSA")["n"] in published, jwk("ES384")["x"] in published])


def kubeconfigs(api, program):
    """Quorate's own, so not in the transcript."""
    text = subprocess.check_output([program, *"kubeconfig --pki-dir data/pki --user ann --group x --group y --ttl 8h".split()])
    context = tls()
    context.load_cert_chain(write("ann.pem", "".join(base64.b64decode(part).decode() for part in re.findall(rb"client-\w+-data: (.*)", text))))
    user = api.who(context)
    assert (user["username"], user["groups"]) == ("ann", ["x", "y", "system:authenticated"]), user
    end = ssl.cert_time_to_seconds(openssl("x509", "-in", "ann.pem", "-noout", "-enddate").decode().strip().split("=")[1])
    assert NOW <= end - 8 * 3600 <= time.time(), end
    until(lambda: read("proxies.crt") in api.must(f"GET {PUBLISHED}")["data"]["requestheader-client-ca-file"])
