import { route } from '../../api/define-route.ts'
import { NEXT, RECORD_PAGE } from '../../api/paging.ts'
import { choice, field, list, object, optional, refine, warned } from '../../api/schema.ts'
import { PAGE_DEFAULT } from '../../mqtt/paging.ts'
import { type CertificateListener, compareTenant, TENANT_VERDICTS } from '../bans/certificate-tenant.ts'
import { REASON } from '../bans/routes.ts'
import type { RevocationAdmin } from './revocation-admin.ts'

const CERTIFICATE = refine(field('string', 'A certificate in PEM format. Of a chain, only the first one counts.'), {
  maxLength: 32_768,
})
const KEY = field('string', 'The SHA-256 digest of the public key (SPKI), in hexadecimal.')
const REVOCATION = warned({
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

/** The routes that revoke certificates, and the one that shows whether a tenant's ban would be enough. */
export function revocationRoutes(admin: RevocationAdmin, listeners: readonly CertificateListener[]) {
  return [
    route('GET /revocations', {
      role: 'read',
      tag: 'bans',
      summary: 'List the revoked keys of devices and CAs.',
      query: RECORD_PAGE,
      result: object({ revocations: list(REVOCATION), next: NEXT }),
      handle: ({ query: { after, limit = PAGE_DEFAULT } }) => admin.list(after, limit),
    }),
    route('PUT /revocations/{key}', {
      role: 'operate',
      requires: {
        gate: 'revocations',
        problem: 'Cannot revoke yet, so use `flockmq bans add certificate FILE --all-tenants`',
      },
      tag: 'bans',
      summary: 'Revoke the key of a device or a CA in all tenants, and disconnect its clients.',
      params: { key: KEY },
      body: object({ certificate: CERTIFICATE, ...optional({ reason: REASON }) }),
      result: REVOCATION,
      handle: ({ params, body }) => admin.revoke(params.key, body.certificate, body.reason),
    }),
    route('DELETE /revocations/{key}', {
      role: 'operate',
      tag: 'bans',
      summary: 'Delete a revocation.',
      params: { key: KEY },
      result: REVOCATION,
      handle: ({ params }) => admin.remove(params.key),
    }),
    route('POST /tenants/{tenant}/bans/check', {
      role: 'operate',
      tag: 'bans',
      summary: "Check whether this node's listeners assign a certificate to the tenant, so that its ban would apply.",
      body: object({ certificate: CERTIFICATE }),
      result: object({
        tenant: choice(TENANT_VERDICTS, {
          type: 'string',
          description: 'Unknown if the certificate alone does not decide the tenant.',
        }),
      }),
      handle: ({ params, body }) => ({ tenant: compareTenant(listeners, body.certificate, params.tenant) }),
    }),
  ]
}
