import type { Role } from '../../src/auth/builtin/records.ts'

/** The definition of a role that allows `#`. A test that is not about permissions gives it to the role `default`. */
export const ALLOW_ALL: Pick<Role, 'rules'> = { rules: [{ effect: 'allow', action: 'both', topics: ['#'] }] }
