import { NEXT } from '../../api/paging.ts'
import { choice, field, list, object, optional, orNull, refine, warned } from '../../api/schema.ts'
import { BAN_KINDS, BAN_LIMITS, BAN_SETTERS } from '../../auth/bans/records.ts'

export const KIND = choice(BAN_KINDS, { type: 'string' })
export const VALUE = field(
  'string',
  'A client id, a user name, an IP address or CIDR range, or the SHA-256 fingerprint of a certificate.',
)
export const REASON = refine(field('string', 'A note for operators. Clients never see it.'), {
  maxLength: BAN_LIMITS.reasonCharsMax,
})
export const BAN = warned({
  tenant: orNull('string', 'The tenant whose clients the ban applies to, or null for all tenants.'),
  kind: KIND,
  value: VALUE,
  reason: REASON,
  createdMs: field('integer', 'Time of creation, in milliseconds since 1970.'),
  expiresMs: orNull('integer', 'Time of expiry, in milliseconds since 1970, or null if the ban does not expire.'),
  ...optional({
    setBy: choice(BAN_SETTERS, {
      description: "Who set a tenant's ban, if known. A tenant's token cannot change the operator's.",
    }),
  }),
})
export const BANS = object({
  bans: list(BAN),
  next: NEXT,
})
export const TERMS = object(
  optional({
    reason: REASON,
    seconds: refine(orNull('integer', 'Duration of the ban. By default, it does not expire.'), {
      minimum: 1,
      maximum: BAN_LIMITS.secondsMax,
    }),
    replace: field('boolean', 'With false, the request fails with 409 if this ban exists. By default, it is replaced.'),
  }),
)

export const CERTIFICATE = refine(
  field('string', 'A certificate in PEM format. Of a chain, only the first one counts.'),
  {
    maxLength: 32_768,
  },
)
export const KEY = field('string', 'The SHA-256 digest of the public key (SPKI), in hexadecimal.')
export const REVOCATION = warned({
  key: KEY,
  kind: choice(['key', 'issuer'] as const, {
    type: 'string',
    description: 'An issuer is revoked with all certificates below it.',
  }),
  certificates: list(
    object({
      fingerprint: field('string', 'The SHA-256 fingerprint of a certificate that was given for the key.'),
      commonName: field('string', 'Its CN, or empty.'),
      organization: field('string', 'Its O, or empty.'),
    }),
  ),
  reason: REASON,
  createdMs: field('integer', 'Time of revocation, in milliseconds since 1970.'),
})
export const REVOCATIONS = object({ revocations: list(REVOCATION), next: NEXT })
