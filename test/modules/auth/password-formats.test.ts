import { createHash } from 'node:crypto'
import { expect, test } from 'vitest'
import { hashPassword, hashPasswordForMosquitto, verifyPassword } from '../../../src/auth/password.ts'
import { parseStoredPassword, saltedDigestHash } from '../../../src/auth/password-formats.ts'
import { significantBytes } from '../../../src/auth/passwords/credential.ts'

/** Hashes of the password "pä ß", written by libxcrypt (bcrypt) and Python's hashlib (PBKDF2). */
const FOREIGN = [
  '$2b$04$abcdefghijklmnopqrstuuRwJJQRajiYjfQBXqbW7xUKrUEAfXcFe',
  '$2y$04$0123456789ABCDEFGHIJKe8c.lFJFAYn1MscINkdC6pcn/rA.HOku',
  '$pbkdf2-sha256$i=100,l=32$++++LXNhbHQtMTI$8PW/hgSHZJ1s6+gHXnJ31IHib+ANykHbvOn4D2ElJi0',
  '$pbkdf2-sha512$100$....LXNhbHQtMTI$80sg8uvp0RQKSkqGeppgUda4tRMO2n2H6T6uyfbADPzVgGNFT83SroxHZGAVA0V3olMRuC/l16Ij.J4pxAHpdA',
  '$pbkdf2$100$....LXNhbHQtMTI$8nJ5/MPmHdzVgkwTMBIdS9sfBuo',
  'pbkdf2_sha256$100$seasalt$uHcgUymMkSNllwurTKf6ZHK0e/zKdQZaLiKo2GypT90=',
  'PBKDF2$sha512$100$++++LXNhbHQtMTI=$80sg8uvp0RQKSkqGeppgUda4tRMO2n2H6T6uyfbADPzVgGNFT83SroxHZGAVA0V3olMRuC/l16Ij+J4pxAHpdA==',
]
/** The bcrypt hash of 80 times "x", written by libxcrypt. */
const LONG = '$2b$04$abcdefghijklmnopqrstuubzadhGtS2zEF.gu0yd0opP6cVzb.e0i'
/** A test vector of the Argon2 reference implementation, for the password "password". */
const ARGON2ID = '$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4'

const verify = (text: string, password: string) => verifyPassword(parseStoredPassword(text)!, Buffer.from(password))

test.each([...FOREIGN.map((text) => [text, 'pä ß']), [ARGON2ID, 'password']] as [string, string][])(
  '%s matches only its password',
  async (text, password) => {
    expect(await verify(text, password)).toBe(true)
    for (const wrong of ['', `${password} `, password.slice(1)]) expect(await verify(text, wrong)).toBe(false)
  },
)

test('two passwords have the same significant bytes exactly if their hash accepts both', async () => {
  const cases = [...FOREIGN.map((text) => [text, 'pä ß']), [ARGON2ID, 'password'], [LONG, 'x'.repeat(80)]]
  for (const password of [0, 63, 64, 65, 127, 128, 129].map((length) => 'x'.repeat(length))) {
    cases.push([await hashPassword(password, { log2Cost: 1, blockSize: 1, parallel: 1 }), password])
    cases.push([await hashPasswordForMosquitto(password, 1), password])
  }
  for (const [text, password] of cases) {
    const stored = parseStoredPassword(text!)!
    const right = Buffer.from(significantBytes(stored, Buffer.from(password!)))
    expect(await verifyPassword(stored, right), text).toBe(true)
    for (const other of ['\0', '\0\0', `\0${password}`, 'x'].map((suffix) => Buffer.from(password + suffix))) {
      expect(right.equals(significantBytes(stored, other)), text).toBe(await verifyPassword(stored, other))
    }
  }
})

test('bcrypt uses the first 72 bytes of a password', async () => {
  const results = await Promise.all([80, 72].map((length) => verify(LONG, 'x'.repeat(length))))
  expect([...results, await verify(LONG, 'x'.repeat(71))]).toEqual([true, true, false])
})

test.each([
  ['sha256', 'suffix', 'NaCl', 'secretNaCl'],
  ['sha256', 'prefix', 'NaCl', 'NaClsecret'],
  ['sha512', 'suffix', '', 'secret'],
] as const)('a salted %s digest with the %s "%s"', async (algorithm, saltPosition, salt, input) => {
  const hexDigest = createHash(algorithm).update(input).digest('hex')
  const text = saltedDigestHash({ algorithm, hexDigest, salt, saltPosition })!
  expect([await verify(text, 'secret'), await verify(text, 'Secret')]).toEqual([true, false])
  expect(saltedDigestHash({ algorithm, hexDigest: hexDigest.slice(2), salt, saltPosition })).toBeNull()
})

test.each([
  LONG.replace('$04$', '$15$'),
  LONG.replace('$04$', '$03$'),
  LONG.replace('$2b$', '$2x$'),
  ...['m=262145,t=1,p=1', 'm=65536,t=17,p=1', 'm=256,t=0,p=1', 'm=256,t=2,p=17', 'm=15,t=2,p=2'].map((cost) =>
    ARGON2ID.replace('m=256,t=2,p=1', cost),
  ),
  ARGON2ID.replace('c29tZXNhbHQ', 'c2FsdA'),
  ARGON2ID.replace('v=19', 'v=16'),
  `$pbkdf2-sha1$9000000$YWFh$${'YWFh'.repeat(10)}`,
  `$pbkdf2-md5$100$YWFh$${'YWFh'.repeat(10)}`,
  `$scrypt$ln=16,r=1,p=1$YWFh$${'YWFh'.repeat(10)}`,
  `$7$100$${'YWFh'.repeat(300)}$${'YWFh'.repeat(10)}`,
])('%s exceeds the limits', (text) => expect(parseStoredPassword(text)).toBeNull())
