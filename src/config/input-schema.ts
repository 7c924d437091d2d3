import type { GroupOption } from '../base/options/option.ts'
import { ROOT } from './schema.ts'
import { withSecretFiles } from './secrets.ts'

/**
 * Every configuration key that a user may write: those of the schema, plus a key such as `tokenFile` for each secret.
 */
export const INPUT_ROOT: GroupOption = { ...ROOT, options: withSecretFiles(ROOT.options) }
