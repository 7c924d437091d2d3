# Users and permissions for plugins.auth: file. Copy it, and name the copy:
#
#   plugins:
#     auth: file
#     authFile: { path: ./conf/users.yml }
#
# Change passwords with `flockmq passwd`. Changes of this file take effect within two seconds; a file with a mistake is named in
# the log, and the old users and permissions stay. Who is removed is disconnected; a new password counts from the next login on.
# With thousands of users, read `src/auth/README.md` on sizes.

# A client logs in as "tenant/name", or as "name" in the tenant "default". Tenants never see each other's topics.
users:
  # Password: change-me-admin
  - name: admin
    password: "$scrypt$ln=15,r=8,p=1$SjsB4gffkNh3GlvrR1SXAA$uH7oRmd3ISZhojQ7xrlavnZPNKibuO2x33ru+eZWXvk"
    superuser: true # no rule below holds for it
  # Logs in as "acme/backend", and may be written so: name: acme/backend. Password: change-me-acme
  - name: backend
    tenant: acme
    password: "$scrypt$ln=15,r=8,p=1$NdoC9N3QY1D11O6O+X66Ng$Xn4/R06eym/+u8zQssmFspAsvrLeE/3NsoZPCgVZdgU"
  # Many devices may share a user: the rules tell them apart by client id. Password: change-me-sensor
  - name: sensor
    tenant: acme
    password: "$scrypt$ln=15,r=8,p=1$V3MYG5WJobe0TxY8EV1vJg$YzjHLziFTpJ4+NKxdyeP22Fb/Y/uso3Pnrob5A0L4fQ"

# Whether clients without a user name are let in, into the tenant "default": deny or allow.
anonymous: deny

# The first rule that fits user, tenant, client and topic decides. Without this section, every user may do everything
# in its own tenant.
#   allow | deny            publish, subscribe or both
#   user, tenant, client    a name, or a list; * stands for any characters; absent = all of them
#   topics                  topic filters; %c = client id, %u = user, %t = tenant, %% = a percent sign
# A subscription is allowed if one allowed filter covers it whole: "devices/+/state" lets a client subscribe to
# "devices/7/state" and "devices/+/state", not to "devices/#". Write topics that begin with $ out: "#" does not allow
# them. A client whose id or user name holds + # or / gets nothing from a rule with %c or %u.
acl:
  default: deny
  rules:
    - { deny: both, user: "*", topics: ["secret/#"] }
    - { allow: both, tenant: acme, user: backend, topics: ["devices/#", "jobs/#"] }
    - { allow: publish, tenant: acme, user: sensor, topics: ["devices/%c/#"] }
    - { allow: subscribe, tenant: acme, user: sensor, topics: ["devices/%c/commands/#", "news"] }
    - { allow: publish, client: ["gateway-*", "probe-*"], topics: ["health/%c"] }
