/** Passwords that FlockMQ generates. They cannot be guessed, so one salted SHA-512 protects them in a stolen file. */
import { createHash, randomInt } from 'node:crypto'
import type { StoredPassword } from './password-formats.ts'

/** Lets `maskTokens` recognize a secret, and keeps a spreadsheet or a YAML parser from reading it as a number or a date. */
const SECRET_PREFIX = 'fmq'
/** These characters need no quoting in a shell, a URL, a CSV file or a modem's AT command. */
const ALPHABET = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789'
/** 24 x log2(62) is 142 bits. */
const RANDOM_CHARS = 24

/**
 * The hash has mosquitto's `$6$` format, which every release of FlockMQ reads. mosquitto requires a salt of 12 bytes.
 * The first six, given here in base64, mark the hash as that of a generated secret.
 */
const SALT_MARKER = 'FlockMQ0'
const SALT_RANDOM_CHARS = 8

export interface GeneratedSecret {
  password: string
  passwordHash: string
}

export function generateSecret(): GeneratedSecret {
  let random = ''
  // `maskTokens` recognizes only a secret with letters of both cases.
  while (!/[a-z]/.test(random) || !/[A-Z]/.test(random)) random = randomText(RANDOM_CHARS)
  const password = SECRET_PREFIX + random
  const salt = SALT_MARKER + randomText(SALT_RANDOM_CHARS)
  return { password, passwordHash: hashOf(password, salt) }
}

/** Whether a secret that was read back from a file still matches its hash. Not for logins: its time is not constant. */
export function isIntactSecret({ password, passwordHash }: GeneratedSecret): boolean {
  return passwordHash === hashOf(password, passwordHash.split('$')[2] ?? '')
}

/** True for a hash from {@link generateSecret}. Any other fast hash may belong to a guessable password. */
export function isGeneratedSecret({ text }: StoredPassword): boolean {
  return text.startsWith(`$6$${SALT_MARKER}`)
}

function hashOf(password: string, salt: string): string {
  return `$6$${salt}$${createHash('sha512').update(password).update(salt, 'base64').digest('base64')}`
}

function randomText(length: number): string {
  let text = ''
  while (text.length < length) text += ALPHABET[randomInt(ALPHABET.length)]
  return text
}
