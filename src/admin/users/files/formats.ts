/** The options of import and export. They are apart from the code that reads files, which is loaded on first use. */

export const USER_FORMATS = ['csv', 'jsonl', 'mosquitto'] as const
export type UserFormat = (typeof USER_FORMATS)[number]

/** What an import does with a user that exists: leave it unchanged, or set the fields that the file has. */
export const CONFLICT_POLICIES = ['skip', 'update'] as const
export type ConflictPolicy = (typeof CONFLICT_POLICIES)[number]

export const SALT_POSITIONS = ['prefix', 'suffix'] as const
export type SaltPosition = (typeof SALT_POSITIONS)[number]

/** Begins the comment that stands for a user who cannot be written to a mosquitto password file. */
export const OMITTED = '# omitted '
