"""Good and hostile credentials and requests, against a server that it starts: python3 -B play.py [QUORATE]

It prints what it is answered. `transcript.txt` is that of kube-apiserver, which is started when no program is named; Quorate's
must be the same. It needs openssl. With QUORATE_KEEP=1 its files and logs are left in the current folder.
"""

import contextlib
import os
import sys
import tempfile

import plugins
import what
import who
from stage import Api, Outside, authority, make_keys, read, until, write

program = os.path.abspath(sys.argv[1]) if sys.argv[1:] else None
if not os.environ.get("QUORATE_KEEP"):
    home = tempfile.TemporaryDirectory()
    os.chdir(home.name)
os.umask(0o077)
make_keys()
for name in ["clients", "proxies", "stranger"]:
    authority(name)
outside = Outside()
always = f"""
    --client-ca-file={write("client-authorities.crt", read("clients.crt"))} --service-account-key-file=RSA.key
    --requestheader-client-ca-file=proxies.crt --requestheader-allowed-names=gate --requestheader-username-headers=X-User
    --requestheader-group-headers=X-Remote-Group --requestheader-uid-headers=X-Remote-Uid
    --requestheader-extra-headers-prefix=X-Remote-Extra-
"""
by_files = f"""
    --authentication-config={who.configuration(outside)} --authorization-config={what.configuration(outside)}
    --authentication-token-webhook-config-file={outside.kubeconfig} --service-account-signing-key-file=RSA.key
"""
by_flags = f"""
    --oidc-issuer-url={outside.url} --oidc-client-id=a --oidc-ca-file=stranger.crt --oidc-required-claim=hd=example
    --oidc-groups-claim=roles --oidc-groups-prefix=oidc:
    --authorization-mode=Node,RBAC,Webhook --authorization-webhook-config-file={outside.kubeconfig}
    --service-account-signing-key-file=ES384.key --service-account-key-file=ES384.key --service-account-key-file=ES256.key
    --service-account-issuer=https://new.example --service-account-issuer={who.ISSUER}
    --service-account-jwks-uri=https://new.example/keys --service-account-max-token-expiration=2h
    --enable-admission-plugins={plugins.NAMES} --admission-control-config-file={plugins.configuration(outside)}
"""

with contextlib.closing(Api(program, (always + by_files).split())) as api:
    until(api.is_ready)
    for scene in [who.certificates, who.bound_tokens, who.kept_tokens, what.roles, what.nodes, what.impersonation, what.tricks]:
        scene(api)
    for scene in [who.issuers, who.token_webhook, what.webhook, who.changes]:
        scene(api, outside)
    earlier = who.issue(api)

with contextlib.closing(Api(program, [*(always + by_flags).split(), f"--token-auth-file={who.token_file(program)}"])) as api:
    until(api.is_ready)
    who.by_flags(api, outside, earlier)
    what.by_flags(api, outside)
    plugins.images(api, outside)
    for scene in [who.fixed_tokens, plugins.placement, plugins.owners, plugins.provision, plugins.events]:
        scene(api)
    if program:
        who.kubeconfigs(api, program)
