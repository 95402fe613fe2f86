openssl genpkey -algorithm ed25519 -out links.key
openssl pkey -in links.key -pubout -out links.pem
export SECURITY_NETWORKKEY=secrets/network.key NODE_WORLD_KIND=earth
export SECURITY_TOKENS_KEYS=links.pem SECURITY_TOKENS_ISSUER=shop SECURITY_TOKENS_AUDIENCE=nomad
nomad start
