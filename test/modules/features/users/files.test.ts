import { pbkdf2Sync } from 'node:crypto'
import { parse } from 'csv-parse/sync'
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import type { User } from '../../../../src/auth/builtin/records.ts'
import { parseStoredPassword, verifyPassword } from '../../../../src/auth/password.ts'
import type { UserFormat } from '../../../../src/features/users/files/formats.ts'
import { type ReadOptions, readUsers } from '../../../../src/features/users/files/read.ts'
import type { ReviewOptions } from '../../../../src/features/users/files/review.ts'
import { readUpload } from '../../../../src/features/users/files/upload.ts'
import { writeUsers } from '../../../../src/features/users/files/write.ts'
import { fuzz } from '../../../faults/fuzz/fuzz.ts'
import { target } from '../../../faults/fuzz/targets/users-import.ts'

const HASH = `$7$101$${'A'.repeat(16)}$${'B'.repeat(86)}==`
const ARGON2 = `$argon2id$v=19$m=64,t=1,p=1$${'A'.repeat(16)}$+${'B'.repeat(42)}`

async function read(file: string | Buffer, options: ReadOptions = {}, chunkBytes = 65_536) {
  const bytes = Buffer.from(file)
  const chunks = Array.from({ length: Math.ceil(bytes.length / chunkBytes) }, (_, index) => {
    return bytes.subarray(index * chunkBytes, (index + 1) * chunkBytes)
  })
  const users = []
  for await (const rows of readUsers(chunks, options)) users.push(...rows.map(({ user }) => user))
  return users
}

async function write(users: Omit<User, 'tenant' | 'createdMs'>[], format: UserFormat): Promise<Buffer> {
  async function* pages() {
    yield users.map((user) => ({ ...user, tenant: 'default', createdMs: 0 }))
  }
  const chunks = []
  for await (const chunk of writeUsers(pages(), format)) chunks.push(chunk)
  return Buffer.concat(chunks)
}

const unit = fc.constantFrom(...`ab1é😀 =+-@＝'",;|:#[{/\\\u00a0\uFEFF`, 'name')
const text = fc.string({ unit, minLength: 1, maxLength: 5 })
const users = fc.array(
  fc.record(
    {
      name: text,
      passwordHash: fc.constantFrom(HASH, ARGON2, null),
      roles: fc.array(text, { maxLength: 2 }),
      disabled: fc.boolean(),
      clientId: fc.option(text),
      limits: fc.constantFrom(undefined, { queueDropPolicy: 'refuse' } as const),
    },
    { noNullPrototype: true },
  ),
  { maxLength: 5 },
)

test.each(['csv', 'jsonl'] as const)('an export as %s is imported unchanged, in chunks of any size', async (format) => {
  const property = fc.property(users, fc.integer({ min: 1, max: 400 }), async (users, chunkBytes) => {
    const found = await read(await write(users, format), {}, chunkBytes)
    expect(found.map((user) => ({ passwordHash: null, ...user, limits: user.limits ?? undefined }))).toEqual(users)
  })
  await fc.assert(property, { numRuns: 200 })
})

test('a mosquitto export has each user either as an entry or as a comment', async () => {
  const property = fc.property(users, async (users) => {
    const file = await write(users, 'mosquitto')
    const found = await read(file, { format: 'mosquitto' })
    for (const user of found) expect(users).toContainEqual(expect.objectContaining({ ...user, disabled: false }))
    expect(found.length + (String(file).match(/^# omitted /gm)?.length ?? 0)).toBe(users.length)
  })
  await fc.assert(property)
})

test('no exported cell is a formula, whichever delimiter the spreadsheet assumes', async () => {
  const property = fc.property(users, async (users) => {
    const file = await write(users, 'csv')
    const cells = [...parse(file, { bom: true }).flat(), ...String(file).split(/[;,\n]/)]
    for (const cell of cells) expect(cell).not.toMatch(/^[\s"]*[=+\-@＝]/)
  })
  await fc.assert(property)
})

const CSV = 'name,password,roles,disabled\nzoë,"p,""w",a|b,TRUE\nbob,pw,,\n'
test.each<[string, string | Buffer]>([
  ['plain', CSV],
  ['BOM and CRLF', `\uFEFF${CSV.replaceAll('\n', '\r\n')}`],
  ['CR', CSV.replaceAll('\n', '\r')],
  [
    'UTF-16 with tabs',
    Buffer.from('\uFEFFname\tpassword\troles\tdisabled\nzoë\t"p,""w"\ta,b\t1\nbob\tpw\t\t', 'utf16le'),
  ],
  ['UTF-16BE', Buffer.from(`\uFEFF${CSV}`, 'utf16le').swap16()],
  [
    'semicolons and a title',
    'sep=;\nUsers;;\nUser Name;Password;Roles;Disabled;\n;;;;\nzoë;"p,""w";a, b;yes;\nbob;pw;;;',
  ],
  ['spaces', 'name, password, roles, disabled\nzoë, "p,""w", a|b, true\n\nbob, pw, , no\n'],
])('reads CSV: %s', async (_name, file) => {
  expect(await read(file)).toEqual([
    { name: 'zoë', password: 'p,"w', roles: ['a', 'b'], disabled: true },
    { name: 'bob', password: 'pw', disabled: false },
  ])
})

test('skips unknown columns and fields on request', async () => {
  for (const file of ['site,name,notes\nx,a,y', '{"site":"x","name":"a","notes":"y"}']) {
    expect(await read(file, { ignoreUnknown: true })).toEqual([{ name: 'a' }])
  }
})

test.each(
  [
    ['name,limits\na,gold', 'name;Limits\na;100', 'name,limits\na,max=5', 'name,limits\na,{rate: 5}'],
    ['{"name":"a","limits":100}', '{"name":"a","limits":["x"]}', '{"name":"a","limits":{"rate":5}}'],
  ].flat(),
)("skips another system's limits on request, and otherwise says how: %j", async (file) => {
  expect(await read(file, { ignoreUnknown: true })).toEqual([{ name: 'a' }])
  await expect(read(file)).rejects.toThrow(/"limits" must be .* --ignore-unknown/)
})

test("reads and checks FlockMQ's own limits while it skips unknown columns", async () => {
  const skipping = (file: string) => read(file, { ignoreUnknown: true })
  for (const cell of ['networks=10.0.0.0/8', '"{""networks"": ""10.0.0.0/8""}"'])
    expect(await skipping(`name,site,limits\na,x,${cell}`)).toEqual([{ name: 'a', limits: { networks: '10.0.0.0/8' } }])
  await expect(skipping('name,limits\na,connectionsMax=many')).rejects.toThrow('limit "connectionsMax" must be')
  // An empty cell of a foreign column must not remove a stored user's limits.
  expect(await skipping('name,limits\na,')).toEqual([{ name: 'a' }])
  expect(await read('name,limits\na,')).toEqual([{ name: 'a', limits: null }])
})

test("converts EMQX's salted digests", async () => {
  // The SHA-256 test vector for "abc", with "a" as the salt.
  const digest = 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad'
  const csv = `user_id,password_hash,salt,is_superuser\nu,${digest},a,false\n`
  const json = JSON.stringify([{ user_id: 'u', password_hash: digest, salt: 'a', is_superuser: true }], null, 1)
  for (const file of [csv, json]) {
    const [user] = await read(file, { saltPosition: 'prefix' })
    expect(await verifyPassword(parseStoredPassword(user!.passwordHash!)!, Buffer.from('bc'))).toBe(true)
    await expect(read(file)).rejects.toThrow('--salt-position')
  }
})

test("converts EMQX's PBKDF2 hashes, and says when it reads a hash as SHA-2", async () => {
  const file = (hash: string) => `user_id,password_hash,salt\nu,${hash},salt\n`
  for (const [digest, bytes] of [
    ['sha1', 20],
    ['sha256', 32],
    ['sha512', 64],
    ['sha512', 32],
  ] as const) {
    const csv = file(pbkdf2Sync('pw', 'salt', 10, bytes, digest).toString('hex'))
    const [user] = await read(csv, { pbkdf2: `${digest}:10` })
    expect(await verifyPassword(parseStoredPassword(user!.passwordHash!)!, Buffer.from('pw'))).toBe(true)
    await expect(read(csv)).rejects.toThrow('--pbkdf2 sha256:4096')
    await expect(read(csv, { pbkdf2: 'sha256:10', saltPosition: 'suffix' })).rejects.toThrow('not both')
  }
  expect((await upload(file('ab'.repeat(32)), { saltPosition: 'suffix' })).warnings).toEqual([
    expect.stringContaining('--pbkdf2'),
  ])
})

describe('a file that describes its hexadecimal hashes', () => {
  const hash = pbkdf2Sync('pw', 'salt', 10, 32, 'sha256').toString('hex')
  const csv = (titles: string, cells: string) => `user_id,password_hash,salt,${titles}\nanna,${hash},salt,${cells}\n`
  const asSha = { saltPosition: 'suffix', ignoreUnknown: true } as const
  const config = { name: 'pbkdf2', mac_fun: 'sha256', iterations: 10 }

  test.each([
    ["the user's algorithm says so", csv('algorithm', 'PBKDF2-HMAC-SHA256')],
    ['the user has "iterations"', csv('hash_type,iterations', 'sha256,10')],
    ['the user has "mac_fun" or "dk_length"', csv('mac_fun', 'sha256')],
    ['the user has "mac_fun" or "dk_length"', csv('dk_length', '32')],
    [
      "the user's algorithm says so",
      JSON.stringify([{ user_id: 'anna', password_hash: hash, salt: 'salt', password_hash_algorithm: config }]),
    ],
    ['line 1 says so', `# password_hash_algorithm { name = pbkdf2 }\n${csv('is_superuser', 'false')}`],
    ['line 2 says so', `Devices\nAlgorithm: PBKDF2\n${csv('is_superuser', 'false')}`],
  ])('is not read as salted SHA if %s (%#)', async (cause, file) => {
    await expect(read(file, asSha)).rejects.toThrow(`the hash is PBKDF2, not salted SHA, because ${cause}`)
    const [user] = await read(file, { pbkdf2: 'sha256:10' })
    expect(user!.passwordHash).toMatch(/^\$pbkdf2-sha256\$i=10\$/)
  })

  test('is refused if it contradicts the hash or the options', async () => {
    await expect(read(csv('algorithm', 'sha512'), asSha)).rejects.toThrow('is sha512, but the hash has the 32 bytes')
    await expect(read(csv('algorithm', 'sha256'), { pbkdf2: 'sha256:10' })).rejects.toThrow('is not pbkdf2')
    for (const pbkdf2 of ['sha256:4096', 'sha512:10']) {
      await expect(read(csv('mac_fun,iterations', 'sha256,10'), { pbkdf2 })).rejects.toThrow('differ from --pbkdf2')
    }
  })

  test('is read as salted SHA without a warning if it names that algorithm', async () => {
    const file = csv('algorithm,iterations', 'SHA-256,1')
    expect((await read(file, asSha))[0]!.passwordHash).toMatch(/^\$salted-sha256\$suffix\$/)
    expect((await upload(file, asSha)).warnings ?? []).toEqual([])
  })
})

async function upload(file: string, options: ReviewOptions = {}, tenant = 'default') {
  const warnings: string[] = []
  const users = await readUpload(Buffer.from(file), tenant, { ...options, onWarning: (text) => warnings.push(text) })
  return { names: users.map(({ name }) => name), warnings }
}

test('a name with a / is a login, unless names are kept whole', async () => {
  const file = 'name,password\nacme/anna,pw\n'
  expect((await upload(file, {}, 'acme')).names).toEqual(['anna'])
  await expect(upload(file)).rejects.toThrow('belongs to tenant "acme"')
  await expect(upload(file, {}, 'beta')).rejects.toThrow('would have to log in as "beta/acme/anna"')
  expect((await upload(file, { exact: true })).names).toEqual(['acme/anna'])
  for (const each of [file, `acme/anna:${HASH}`]) {
    expect((await upload(each, { tenantFromUser: false })).names).toEqual(['acme/anna'])
  }
})

test.each(['#anna', 'Total: 1', 'TOTAL', '(3 rows)', '-----', 'Exported on 1 May', 'anna ', '“anna”', 'an\u200bna'])(
  'the name %j is imported only as an exact name',
  async (name) => {
    const file = `name,password\ntotal-energies,pw\n"${name}",pw\n`
    await expect(upload(file)).rejects.toThrow(/^Line 3: .*--exact/)
    expect((await upload(file, { exact: true })).names).toEqual(['total-energies', name])
  },
)

test('a title that is also the name of a column is skipped', async () => {
  for (const title of ['User', 'Name,', 'Login\n\nAll sites']) {
    expect(await read(`${title}\nname,password\nanna,pw\n`, {}, 3)).toEqual([{ name: 'anna', password: 'pw' }])
  }
  expect((await upload('User\nanna\nuser\n')).names).toEqual(['anna', 'user'])
})

test('warns of empty and padded passwords, once for each kind', async () => {
  expect((await upload('name,password\na,\nb,"pw "\nc,\n')).warnings).toEqual([
    'Line 2 and 1 more: the password is empty, so a new user can log in only with a certificate',
    'Line 3: the password has white space at one end, or an invisible character',
  ])
})

test.each<[string | Buffer, string]>([
  ['', 'has no users'],
  ['# none yet\nname,password\n', 'has no users'],
  ['[]', 'has no users'],
  ['```json\n[{"name":"a"}]\n```', 'Line 1: remove the Markdown code fence'],
  ['// staff\n[{"name":"a"}]', 'Line 1: remove the text before the JSON'],
  ['[{"name":"it\'s","password":"s3cret"},]', 'remove the trailing comma'],
  ['{“name”:“s3cret”}', 'use straight double quotes'],
  ['a:s3cret\nb:s3cret', 'NAME:PASSWORD lines without hashes'],
  ['name,password\n3.56938E+14,s3cret', 'Line 2: a spreadsheet has probably reformatted'],
  ['{allow, all}.', 'EMQX acl.conf'],
  ['%% who: all | user\n{deny, all}.', 'EMQX acl.conf'],
  ['user a\ntopic read a/#', 'mosquitto ACL file'],
  ['users:\n  - name: a', 'is YAML'],
  ['name,pasword\na,s3cret', 'Line 1: unknown column "pasword"'],
  ['a,s3cret\nb,s3cret', 'has no CSV header'],
  ['name,password\n\na,"s3cret\nb,c', 'Line 3: a quote is not closed'],
  ['name,password\na,s3cret,x', 'Line 2: cell 3 has no column title'],
  ['name,password,roles\na,s3cret', 'Line 2: the row has 2 cells'],
  ['name,password_hash\na,s3cret', 'Line 2: invalid user "a": the password hash has an unsupported format'],
  ['name,disabled\na,maybe', 'Line 2: "disabled" must be'],
  ['name\na\nb\na', 'Line 4: the user "a" is listed twice'],
  ['{"name":"a"}\n{"password":s3cret}', 'Line 2: expected one JSON object'],
  [`a:${HASH}\ns3cret`, 'Line 2: expected NAME:HASH'],
  [`acme/a:${HASH}`, 'Line 1: the user "a" belongs to tenant "acme"'],
  [Buffer.from('name\nzoë\n', 'latin1'), 'save it as "CSV UTF-8"'],
])('refuses %j, without quoting a password', async (file, message) => {
  const error = await readUpload(Buffer.from(file), 'default', {}).catch((error) => error)
  expect(error.message).toContain(message)
  expect(error.message).not.toContain('s3cret')
})

test('refuses a header with more than 256 columns', async () => {
  const upload = (columns: number) => readUpload(Buffer.from(`name${','.repeat(columns - 1)}\na\n`), 'default', {})
  expect(await upload(256)).toEqual([{ name: 'a' }])
  await expect(upload(65_000)).rejects.toThrow('Line 1: the header has 65000 columns, but at most 256 are allowed')
})

test.each(['\n', ',\n,,\n'])('an upload reaches a checkpoint in every KiB of %j', async (filler) => {
  const file = Buffer.from(`name,roles\na,\n${filler.repeat(8_192 / filler.length)}`)
  let checkpoints = 0
  await readUpload(file, 'default', {}, async () => void checkpoints++)
  expect(checkpoints).toBeGreaterThanOrEqual(8)
})

test('a damaged file gives users or a clear error', async () => {
  for (const sample of await target.samples()) expect(await target.run(Buffer.from(sample))).not.toHaveLength(0)
  await fuzz(target, { seeds: 300 })
})
