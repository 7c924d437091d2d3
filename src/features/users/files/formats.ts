/**
 * Option values for importing and exporting users. They have their own module, so that the code that reads the files
 * can be loaded lazily.
 */

export const USER_FORMATS = ['csv', 'jsonl', 'mosquitto'] as const
export type UserFormat = (typeof USER_FORMATS)[number]

/**
 * What an import does with a user that exists: leave it unchanged, set the fields that the file has, or also replace its
 * password with a generated secret.
 */
export const CONFLICT_POLICIES = ['skip', 'update', 'rotate'] as const
export type ConflictPolicy = (typeof CONFLICT_POLICIES)[number]

export const SALT_POSITIONS = ['prefix', 'suffix'] as const
export type SaltPosition = (typeof SALT_POSITIONS)[number]

export { PBKDF2_PATTERN } from '../../../auth/password-formats.ts'
export const PBKDF2_FORM = "EMQX's mac_fun (sha, sha256 or sha512) and iterations, such as sha256:4096"

/**
 * An export to a mosquitto password file writes a comment line for each user that the format cannot represent. This is
 * the prefix of those lines.
 */
export const OMITTED = '# omitted '
