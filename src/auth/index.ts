export { BanList } from './bans/ban-list.ts'
export type { BanKind } from './bans/records.ts'
export type { RevokedKeys } from './bans/revoked-keys.ts'
export { currentLimits } from './current-limits.ts'
export { FLAPPING_OPTIONS, FlapGuard, type FlappingOptions } from './flapping.ts'
export { type ClientAuth, GuardedAuth, type GuardedAuthOptions } from './guard.ts'
export {
  type CertificateField,
  type CertificateMapping,
  loginReader,
  NO_ENHANCED_AUTH,
  splitLogin,
  splitUserName,
  type UserNameReader,
  userNameReader,
} from './identity.ts'
export { isRestoredOrigin, type LoginIdentity } from './login-origin.ts'
export { hashPassword } from './password.ts'
export { withSparkplugPermissions } from './sparkplug-permissions.ts'
export { deleteUser, setPassword, type UserName } from './users-edit.ts'
export { describeWithheld, withholdingRule } from './withheld.ts'
