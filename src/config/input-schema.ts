import type { GroupOption } from '../base/option.ts'
import { ROOT } from './schema.ts'
import { withSecretFiles } from './secrets.ts'

/** Every key that a user may write: the schema, and a `File` key for each secret. */
export const INPUT_ROOT: GroupOption = { ...ROOT, options: withSecretFiles(ROOT.options) }
