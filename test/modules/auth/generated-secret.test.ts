import { expect, test } from 'vitest'
import { generateSecret, isGeneratedSecret } from '../../../src/auth/generated-secret.ts'
import { parseStoredPassword, verifyPassword } from '../../../src/auth/password.ts'
import { formatSecrets } from '../../../src/features/users/secrets-csv.ts'

test('every character after the prefix of a secret is random, and so is its salt', () => {
  const secrets = Array.from({ length: 3_000 }, generateSecret)
  expect(secrets.filter(({ password }) => !/^fmq[A-Za-z0-9]{24}$/.test(password))).toEqual([])
  for (let at = 3; at < 27; at++) expect(new Set(secrets.map(({ password }) => password[at])).size).toBe(62)
  expect(new Set(secrets.map(({ passwordHash }) => passwordHash.split('$')[2])).size).toBe(secrets.length)
})

test("the hash has mosquitto's format, matches only its secret, and differs from an imported one", async () => {
  const { password, passwordHash } = generateSecret()
  expect(passwordHash).toMatch(/^\$6\$FlockMQ0[A-Za-z0-9+/]{8}\$[A-Za-z0-9+/]{86}==$/)
  const stored = parseStoredPassword(passwordHash)!
  expect(await verifyPassword(stored, Buffer.from(password))).toBe(true)
  expect(await verifyPassword(stored, Buffer.from(generateSecret().password))).toBe(false)
  const imported = parseStoredPassword(`$6$${'A'.repeat(16)}$${'B'.repeat(86)}==`)!
  expect([stored, imported].map(isGeneratedSecret)).toEqual([true, false])
})

test.each([
  ['acme/d1', 'acme/d1'],
  ['=1+1', "'=1+1"],
  ['a;@b', `"a;'@b"`],
  ['a,"b"', '"a,""b"""'],
])('the secrets file has the name %s as %s', (name, cell) => {
  const secret = { username: name, password: 'p', clientId: name, passwordHash: 'h' }
  expect(formatSecrets([secret])).toBe(`${cell},p,${cell},h\n`)
})
