/** Admits a client by its certificate alone, without a stored user. */
import type { TenantId } from '../../model/ids.ts'
import type { AuthResult, ClientCertificate } from '../../plugin/contract.ts'
import { FilePermissions, type FileSubject } from '../file-permissions.ts'
import { type CertificateMapping, readField, refused } from '../identity.ts'
import type { Accounts } from './accounts.ts'
import { isRecordName } from './records.ts'

export function admitByCertificate(
  accounts: Accounts,
  subject: FileSubject,
  certificate: ClientCertificate,
  { roleFrom = 'none', role: fallback = null }: CertificateMapping,
): AuthResult {
  if (roleFrom === 'none' && fallback === null)
    return refused(0x87, 'the user that the certificate names does not exist')
  const { tenant, user } = subject
  // An operator must be able to store a disabled user of this name.
  if (!isRecordName(user)) return refused(0x87, 'the certificate does not hold a valid user name')
  const role = (roleFrom === 'none' ? null : readField(certificate, roleFrom)) ?? fallback
  if (role === null) return refused(0x87, `the certificate needs one field "${roleFrom}" that names a role`)
  if (!isRecordName(role) || !accounts.hasRole(tenant, role))
    return refused(0x87, `the certificate's role ${JSON.stringify(role.slice(0, 100))} does not exist`)
  const permissions = new FilePermissions(accounts.open(tenant, user, role), subject)
  const identity = { tenant: tenant as TenantId, user, attributes: { certificateRole: role }, permissions }
  return { result: 'accepted', identity }
}
