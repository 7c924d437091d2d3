/** The formats of user files. This module is apart from their code, which is loaded on first use. */
export const USER_FORMATS = ['csv', 'jsonl', 'mosquitto'] as const
export type UserFormat = (typeof USER_FORMATS)[number]

/** Begins the comment that stands for a user who cannot be written to a mosquitto password file. */
export const OMITTED = '# omitted '
