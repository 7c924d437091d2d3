/** Generates secrets through the CLI and the API of a running node, and logs in with them. */
import {
  appendFileSync,
  chmodSync,
  existsSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { parse } from 'csv-parse/sync'
import { connectAsync } from 'mqtt'
import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest'
import type { DeviceSecret } from '../../../../src/auth/device-secrets.ts'
import { generateSecret, isIntactSecret } from '../../../../src/auth/generated-secret.ts'
import { verifyPassword } from '../../../../src/auth/password.ts'
import { readPassword } from '../../../../src/auth/postgres/user-row.ts'
import { BrokerError } from '../../../../src/base/errors.ts'
import { createProgram } from '../../../../src/cli/program.ts'
import { describeFailure } from '../../../../src/command/report-error.ts'
import { SecretsFile } from '../../../../src/features/users/cli/secrets-file.ts'
import { formatSecrets, SECRETS_HEADER, unguardFormulas } from '../../../../src/features/users/secrets-csv.ts'
import { UserAdmin } from '../../../../src/features/users/user-admin.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { runCli, spawnCli } from '../../cli/run-cli.ts'
import { temporaryDirectory } from '../../mqtt/listener/harness.ts'

const SECRET = /fmq[A-Za-z0-9]{24}/
const importUsers = UserAdmin.prototype.import
let broker: TestBroker

beforeAll(async () => {
  broker = await startBroker({ set: ['plugins.auth=builtin'] })
  expect((await repeatIfAllowed(() => call('PUT /tenants/list/roles/device', { rules: [] }))).status).toBe(200)
})
afterEach(() => void vi.restoreAllMocks())
afterAll(() => broker.stop())

async function call(route: string, body?: object | string) {
  const [method, path] = route.split(' ') as [string, string]
  const sent =
    typeof body === 'object'
      ? { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
      : { body: body ?? null }
  const response = await fetch(`${broker.api}/api/v1${path}`, { method, ...sent })
  const json = (await response.json()) as { password: string; secrets: DeviceSecret[]; total: number }
  return { status: response.status, json, cache: response.headers.get('cache-control') }
}

/** Runs a command in this process, and returns its exit code with its output or error. */
async function cli(...words: string[]): Promise<[number, string]> {
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  const finish = vi.fn()
  try {
    await createProgram(finish).parseAsync(words, { from: 'user' })
    return [finish.mock.lastCall![0], write.mock.calls.map(([text]) => text).join('')]
  } catch (error) {
    const { exitCode, message } = describeFailure(error)
    return [exitCode, message]
  } finally {
    write.mockRestore()
  }
}

async function logsIn({ username, password, clientId }: Omit<DeviceSecret, 'passwordHash'>): Promise<boolean> {
  const options = { username, password, clientId: clientId ?? username, reconnectPeriod: 0, connectTimeout: 240_000 }
  try {
    await (await connectAsync(`mqtt://127.0.0.1:${broker.port}`, options)).endAsync()
    return true
  } catch (error) {
    expect((error as Error).message).toMatch(/Bad username or password/)
    return false
  }
}

function prepare(tenant: string, text: string) {
  const directory = temporaryDirectory()
  const [list, out] = [join(directory, 'list.csv'), join(directory, 'out.csv')]
  writeFileSync(list, text)
  const command = (file = out) => ['users', 'import', list, '--generate', file, '--tenant', tenant, '--api', broker.api]
  return { directory, list, out, command }
}

function namesOf(count: number): string {
  return `name\n${Array.from({ length: count }, (_, index) => `d${index}\n`).join('')}`
}

function readSecrets(file: string): DeviceSecret[] {
  return parse<Record<string, string>>(readFileSync(file), { columns: true }).map((row) => ({
    username: unguardFormulas(row.username!),
    password: row.password!,
    clientId: unguardFormulas(row.client_id!) || null,
    passwordHash: row.password_hash!,
  }))
}

async function expectStored(tenant: string, secrets: DeviceSecret[], count: number): Promise<void> {
  const text = await (await fetch(`${broker.api}/api/v1/tenants/${tenant}/user-export`)).text()
  const stored = parse(text, { from: 2 }).map(([name, hash]) => `${tenant}/${name} ${hash}`)
  expect(secrets.map(({ username, passwordHash }) => `${username} ${passwordHash}`).sort()).toEqual(stored.sort())
  expect(secrets.filter(isIntactSecret)).toHaveLength(count)
}

/** Calls `step` before or after the node stores a batch of users. */
function onWrite(when: 'before' | 'after', step: () => Promise<void>): void {
  vi.spyOn(UserAdmin.prototype, 'import').mockImplementation(async function (this: UserAdmin, ...input) {
    if (when === 'before' && !input[2].dryRun) await step()
    const result = await importUsers.apply(this, input)
    if (when === 'after' && !input[2].dryRun) await step()
    return result
  })
}

test('add prints only the secret, a repeated add keeps it, and passwd replaces it', async () => {
  const words = ['one/d1', '--generate', '--api', broker.api]
  const added = await runCli(['users', 'add', ...words])
  expect(added.stderr).not.toMatch(SECRET)
  const first = { username: 'one/d1', password: added.stdout.trimEnd(), clientId: null }
  expect(await cli('users', 'add', ...words)).toEqual([1, expect.stringMatching(/already exists[^\n]*$/)])
  expect(await logsIn(first)).toBe(true)
  const { password } = JSON.parse((await runCli(['users', 'passwd', ...words, '--json'])).stdout)
  expect([await logsIn({ ...first, password }), await logsIn(first)]).toEqual([true, false])
  vi.spyOn(UserAdmin.prototype, 'update').mockRejectedValue(new BrokerError('TIMEOUT', 'No response'))
  expect(await cli('users', 'passwd', ...words)).toEqual([1, expect.stringContaining('its secret is lost')])
})

test('a list gives secrets only to new users without a password, unless it rotates', async () => {
  const old = (await call('POST /tenants/list/users', { name: 'old', generatePassword: true })).json
  const { directory, list, out, command } = prepare(
    'list',
    'name,roles,client_id,password\nold,device,,\nnew,device,"=a,b",\nown,device,,pw\n',
  )
  const counts = { created: 2, updated: 0, unchanged: 0, skipped: 1, generated: 1 }
  expect(JSON.parse((await cli(...command(), '--dry-run', '--json'))[1])).toEqual(counts)
  expect(readdirSync(directory)).toEqual(['list.csv'])
  expect(JSON.parse((await cli(...command(), '--json'))[1])).toEqual({
    ...counts,
    warnings: [expect.stringContaining('apostrophe')],
  })
  expect(statSync(out).mode & 0o777).toBe(0o600)
  expect(await cli(...command())).toEqual([2, expect.stringContaining('already exists')])
  expect(await cli(...command(`${out}2`), '--on-conflict', 'update')).toEqual([
    0,
    expect.stringContaining('not created'),
  ])
  expect(readdirSync(directory).sort()).toEqual(['list.csv', 'out.csv'])
  const secrets = readSecrets(out)
  expect(secrets).toMatchObject([{ username: 'list/new', clientId: '=a,b' }])
  expect(await logsIn(secrets[0]!)).toBe(true)
  expect(await logsIn({ username: 'list/old', password: old.password, clientId: null })).toBe(true)

  writeFileSync(list, 'name\nnew\n')
  expect((await cli(...command(`${out}2`), '--on-conflict', 'rotate'))[0]).toBe(0)
  expect([await logsIn(readSecrets(`${out}2`)[0]!), await logsIn(secrets[0]!)]).toEqual([true, false])
  expect((await call('GET /tenants/list/users/new')).json).toMatchObject({ roles: ['device'] })
})

test('an import that is interrupted before a response, or within a line, continues with the same secrets', async () => {
  const { out, command } = prepare('resume', namesOf(600))
  const running = await spawnCli(command())
  onWrite('after', async () => {
    running.kill('SIGINT')
    await running.finished
  })
  expect((await running.finished).stderr).toContain(`Keep "${out}.partial"`)
  vi.restoreAllMocks()
  expect(existsSync(out)).toBe(false)
  const before = readSecrets(`${out}.partial`)
  await expectStored('resume', before, 500)
  const unsent = { username: 'resume/d500', clientId: null, ...generateSecret() }
  appendFileSync(`${out}.partial`, `${formatSecrets([unsent])}resume/d501,fmqAb`)
  expect((await cli(...command()))[0]).toBe(0)
  expect(readSecrets(out).slice(0, 501)).toEqual([...before, unsent])
  await expectStored('resume', readSecrets(out), 600)
})

test('a user that another request creates meanwhile keeps its password, and is reported', async () => {
  const { command } = prepare('race', namesOf(2))
  let password = ''
  onWrite('before', async () => {
    password ||= (await call('POST /tenants/race/users', { name: 'd1', generatePassword: true })).json.password
  })
  expect(await cli(...command(), '--on-conflict', 'update')).toEqual([
    1,
    expect.stringMatching(/1 of them may not work.*: race\/d1/),
  ])
  expect(await logsIn({ username: 'race/d1', password, clientId: null })).toBe(true)
})

test('no user is created unless its secret can be saved safely', async () => {
  const { directory, list, out, command } = prepare('unsafe', namesOf(1))
  const expectRefusal = async (file: string, reason: string, code = 2) => {
    expect(await cli(...command(file))).toEqual([code, expect.stringContaining(reason)])
  }
  await expectRefusal(list, 'already exists')
  await expectRefusal('--dry-run', 'name of a new file')
  await expectRefusal(join(directory, 'missing', 'out.csv'), 'directory does not exist')
  symlinkSync(list, `${out}2.partial`)
  await expectRefusal(`${out}2`, 'symbolic links')
  const other = new SecretsFile(out)
  other.open()
  await expectRefusal(out, 'another command is writing it')
  other.close()
  const edited = formatSecrets([{ ...generateSecret(), username: 'unsafe/d0', password: 'edited', clientId: null }])
  for (const text of ['notes', SECRETS_HEADER + edited]) {
    writeFileSync(`${out}.partial`, text, { mode: 0o600 })
    await expectRefusal(out, 'move it away')
    expect(readFileSync(`${out}.partial`, 'utf8')).toBe(text)
  }
  chmodSync(`${out}.partial`, 0o644)
  await expectRefusal(out, 'mode 0600')
  vi.spyOn(SecretsFile.prototype, 'append').mockImplementation(() => {
    throw new Error('the disk is full')
  })
  await expectRefusal(`${out}3`, 'the disk is full', 1)
  expect((await call('GET /tenants/unsafe/users')).json.total).toBe(0)
})

test('the API returns a secret in one response, which is not cached or audited', async () => {
  const upload = 'POST /tenants/api/user-import?generate=true'
  expect((await call(`${upload}&dryRun=true`, namesOf(2))).json).toMatchObject({ created: 2, secrets: [] })
  const imported = await call(upload, namesOf(2))
  expect((await call(`${upload}&onConflict=update`, namesOf(2))).json).toMatchObject({ unchanged: 2, secrets: [] })
  await expectStored('api', imported.json.secrets, 2)
  const users = [{ name: 'd0' }, { name: 'certificate', passwordHash: null }]
  const { secrets } = (await call('POST /tenants/api/user-batch?generate=true&onConflict=rotate', { users })).json
  expect(secrets).toMatchObject([{ username: 'api/d0' }])
  expect(await logsIn(secrets[0]!)).toBe(true)
  const changed = await call('PUT /tenants/api/users/d1', { generatePassword: true })
  expect(await logsIn({ username: 'api/d1', password: changed.json.password, clientId: null })).toBe(true)
  expect([imported.cache, changed.cache]).toEqual(['no-store', 'no-store'])
  expect((await call('PUT /tenants/api/users/d1', { generatePassword: true, password: 'x' })).status).toBe(400)
  expect((await call('POST /tenants/api/user-batch?onConflict=rotate', { users })).status).toBe(400)
  const read = async (path: string) => JSON.stringify((await call(`GET /tenants/api/${path}`)).json)
  await until(async () => expect(await read('audit')).toContain('generatePassword'))
  expect((await read('audit')) + (await read('users'))).not.toMatch(SECRET)
})

test('generate needs no node, and its hashes suit a PostgreSQL row', async () => {
  const { list, out } = prepare('', 'name,client_id\nacme/d1,c1\nd2,\n')
  expect((await cli('users', 'generate', list, '--out', out))[0]).toBe(0)
  const secrets = readSecrets(out)
  expect(secrets).toMatchObject([
    { username: 'acme/d1', clientId: 'c1' },
    { username: 'd2', clientId: null },
  ])
  for (const { password, passwordHash } of [...secrets, JSON.parse((await cli('users', 'generate', '--json'))[1])]) {
    const stored = readPassword(
      { password_hash: passwordHash },
      { saltPosition: null, pbkdf2: null, saltEncoding: 'base64' },
    )
    expect(await verifyPassword(stored!, Buffer.from(password))).toBe(true)
  }
})

test('passwd stores the fast hash in a users file, and fails if the secret cannot be printed', async () => {
  const file = join(temporaryDirectory(), 'users.yml')
  const password = (await runCli(['passwd', file, 'd1', '--generate'])).stdout.trimEnd()
  expect(isIntactSecret({ password, passwordHash: /\$6\$\S+==/.exec(readFileSync(file, 'utf8'))![0] })).toBe(true)
  const unread = await runCli(['passwd', file, 'd2', '--generate'], {
    prefix: ['sh', '-c', 'exec "$@" 1</dev/null', 'sh'],
  })
  expect(unread).toMatchObject({ code: 1, stderr: expect.stringContaining('could not be printed') })
})
