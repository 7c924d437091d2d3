import { route } from '../../api/define-route.ts'
import { RECORD_PAGE } from '../../api/paging.ts'
import { choice, object, optional } from '../../api/schema.ts'
import { PAGE_DEFAULT } from '../../mqtt/paging.ts'
import { type CertificateListener, compareTenant, TENANT_VERDICTS } from './certificate-tenant.ts'
import type { RevocationAdmin } from './revocation-admin.ts'
import { CERTIFICATE, KEY, REASON, REVOCATION, REVOCATIONS } from './schemas.ts'

/** The routes that revoke certificates, and the one that shows whether a tenant's ban would be enough. */
export function revocationRoutes(admin: RevocationAdmin, listeners: readonly CertificateListener[]) {
  return [
    route('GET /revocations', {
      role: 'read',
      tag: 'bans',
      summary: 'List the revoked keys of devices and CAs.',
      query: RECORD_PAGE,
      result: REVOCATIONS,
      handle: ({ query: { after, limit = PAGE_DEFAULT } }) => admin.list(after, limit),
    }),
    route('PUT /revocations/{key}', {
      role: 'operate',
      requires: {
        problem: 'Cannot revoke yet',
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
