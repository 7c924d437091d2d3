# Users and an ACL for plugins.auth: file. Copy this file, and refer to the copy in your configuration:
#
#   plugins:
#     auth: file
#     authFile: { path: ./conf/users.yml }
#
# Change passwords with `flockmq passwd`. Changes to this file take effect within two seconds. If it has an error, that is
# logged and the previous users and ACL stay in effect. Removed users are disconnected; a new password applies from the next login.
# See docs/security/users.md and docs/security/acls.md for the details.

# A client logs in as "tenant/name", or as "name" in the tenant "default". Tenants never see each other's topics.
users:
  # Password: change-me-admin
  - name: admin
    password: "$scrypt$ln=15,r=8,p=1$SjsB4gffkNh3GlvrR1SXAA$uH7oRmd3ISZhojQ7xrlavnZPNKibuO2x33ru+eZWXvk"
    superuser: true # exempt from the ACL
    limits: { sendWindow: 200 } # in place of the tenant's: see docs/security/users.md#limits-of-users-and-roles
    # To accept this user only from some networks, add to its limits: networks: [10.0.0.0/8, "fd00::/8"]
  # Logs in as "acme/backend". The short form is name: acme/backend. Password: change-me-acme
  - name: backend
    tenant: acme
    password: "$scrypt$ln=15,r=8,p=1$NdoC9N3QY1D11O6O+X66Ng$Xn4/R06eym/+u8zQssmFspAsvrLeE/3NsoZPCgVZdgU"
  # Many devices may share a user: the ACL distinguishes them by client id. Password: change-me-sensor
  - name: sensor
    tenant: acme
    password: "$scrypt$ln=15,r=8,p=1$V3MYG5WJobe0TxY8EV1vJg$YzjHLziFTpJ4+NKxdyeP22Fb/Y/uso3Pnrob5A0L4fQ"

# Whether clients without a user name may connect, to the tenant "default": deny or allow.
anonymous: deny

# The first ACL entry that matches the user, tenant, client and topic decides. Without this section, every user may do everything
# in its own tenant.
#   allow | deny            publish, subscribe or both
#   user, tenant, client    a name, or a list; * matches any characters; omit it to match all
#   topics                  topic filters; %c = client id, %u = user, %t = tenant, %% = a percent sign
# A subscription is allowed if one allowed filter covers all of it: "devices/+/state" lets a client subscribe to
# "devices/7/state" and "devices/+/state", not to "devices/#". List topics that start with $ explicitly: "#" does not match
# them. A client whose id or user name contains + # or / is granted nothing by an entry with %c or %u.
acl:
  default: deny
  partialSubscriptions: refuse # filter: grant a partly allowed subscription, and deliver only its allowed topics
  rules:
    - { deny: both, user: "*", topics: ["secret/#"] }
    - { allow: both, tenant: acme, user: backend, topics: ["devices/#", "jobs/#"] }
    - { allow: publish, tenant: acme, user: sensor, topics: ["devices/%c/#"] }
    - { allow: subscribe, tenant: acme, user: sensor, topics: ["devices/%c/commands/#", "news"] }
    - { allow: publish, client: ["gateway-*", "probe-*"], topics: ["health/%c"] }
