/** A restore must not send a backlog to another account, leave its scope, or fail on the user that `init` creates. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest'
import { FirstUser, firstUserKeys } from '../../../../src/auth/builtin/first-user.ts'
import { encodeRole, encodeToken, encodeUser } from '../../../../src/auth/builtin/records.ts'
import { generateSecret } from '../../../../src/auth/generated-secret.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { MASK } from '../../../../src/base/text/redaction.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { AbsentFirstUser } from '../../../../src/features/backup/cli/absent-first-user.ts'
import { type RestoreFlags, restore } from '../../../../src/features/backup/cli/restore.ts'
import { type BackupRecord, encodeRecords } from '../../../../src/features/backup/format/index.ts'
import { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import { ContentsCollector } from '../../../../src/features/backup/scope.ts'
import type { RestoreStep } from '../../../../src/features/backup/stage.ts'
import { reportFirstUser } from '../../../../src/features/users/backup/first-user.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import type { ApiRole } from '../../../../src/rpc/access/api-access.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { until } from '../../../support/wait.ts'
import { bytesOf, FORMAT, HEADER, MESSAGE, QUEUED, RECORDS, recordsOf } from './sample.ts'

const tenant = 'default' as TenantId
const directory = mkdtempSync(join(tmpdir(), 'flockmq-restore-guards-'))
const quiet = { store: { engine: 'memory' }, log: { level: 'error' } } as const
let broker: Broker
let files = 0

afterAll(() => rmSync(directory, { recursive: true }))

function api(method: string, path: string, body?: object): Promise<Response> {
  const content = Buffer.isBuffer(body)
    ? { body }
    : body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
  return fetch(`${broker.addresses.api}/api/v1${path}`, { method, ...(content as RequestInit) })
}

async function stored(): Promise<BackupRecord[]> {
  return await recordsOf([Buffer.from(await (await api('GET', '/backup')).arrayBuffer())])
}

async function fileOf(records: readonly BackupRecord[], header: Partial<typeof HEADER> = {}): Promise<string> {
  const id = `file-${++files}`
  writeFileSync(join(directory, id), await bytesOf(records, { ...HEADER, ...header, id }))
  return join(directory, id)
}

/** Runs the command, and returns what it printed followed by its error. */
async function run(file: string, flags: Partial<RestoreFlags> = {}): Promise<string> {
  let output = ''
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => Boolean((output += text)))
  await restore(file, { api: broker.addresses.api!, onConflict: 'fail', timeout: 20, ...flags })
    .catch((error) => (output += `failed: ${error.message}`))
    .finally(() => write.mockRestore())
  return output
}

function token(name: string, role: ApiRole, tenant: string | null): BackupRecord {
  return {
    type: 'row',
    ...encodeToken({ tenant, name, role, secretHash: '0'.repeat(64), createdMs: 1, expiresMs: null }),
  }
}

describe('a connector with secret A in the backup and secret B in the cluster', () => {
  const accounts: string[] = []
  const endpoint = createServer((request, response) => {
    accounts.push(`${request.url} ${request.headers.authorization}`)
    request.resume().on('end', () => response.end())
  })
  const definition = (name: string, header: string) => ({
    type: 'http',
    tenant,
    url: `http://127.0.0.1:${(endpoint.address() as AddressInfo).port}/${name}`,
    headers: [header],
    out: [{ filter: `${name}/#` }],
  })
  const [A, B] = ['Authorization: secret-A', 'Authorization: secret-B']

  beforeAll(async () => {
    broker = await startBroker(quiet)
    await new Promise<void>((resolve) => endpoint.listen(0, '127.0.0.1', resolve))
  })
  afterAll(async () => {
    await broker.stop()
    endpoint.close()
  })

  function backupOf(name: string, header: string, redacted = false): BackupRecord[] {
    return [
      {
        type: 'connector',
        originCluster: null,
        formerRules: null,
        areLimitsChosen: null,
        tenant,
        name,
        paused: false,
        definition: JSON.stringify(definition(name, header)),
        redacted,
      },
      { type: 'connectorQueue', tenant, name, partition: 0, partitions: 1 },
      { ...QUEUED, qos: 1, message: { ...MESSAGE, topic: `${name}/1` } },
    ]
  }

  /** Creates a paused connector, so that whatever it is given stays in its queue. */
  async function create(name: string, header: string): Promise<void> {
    expect(await run(await fileOf(backupOf(name, header).slice(0, 1)))).toContain('The restore is complete')
  }

  async function backlog(name: string): Promise<number> {
    return (await stored()).filter((each) => each.type === 'queued' && each.message!.topic.startsWith(name)).length
  }

  async function deliveredTo(name: string): Promise<string[]> {
    expect((await api('POST', `/tenants/default/connectors/${name}/resume`)).ok).toBe(true)
    await until(async () => expect(await backlog(name)).toBe(0))
    return accounts.filter((each) => each.startsWith(`/${name} `))
  }

  test('is a conflict that shows no secret, and its backlog goes to B only on request', async () => {
    await create('one', B)
    const file = await fileOf(backupOf('one', A))
    const refused = await run(file)
    expect(refused).toMatch(
      /Nothing was restored.*"one" in tenant default: it differs in headers.*backlog default\/one/s,
    )
    expect(refused).not.toContain('secret-')
    for (const dryRun of [true, false]) {
      const { counts } = JSON.parse(await run(file, { onConflict: 'skip', dryRun, json: true }))
      expect(counts.skipped).toMatchObject({ connector: 1, connectorQueue: 1, queued: 1 })
    }
    expect(await backlog('one')).toBe(0)
    expect(await run(file, { redirectBacklog: ['two'] })).toContain('the backup has no connector "default/two"')
    expect(await run(file, { redirectBacklog: ['one'] })).toContain('The restore is complete')
    expect(await deliveredTo('one')).toEqual(['/one secret-B'])
  })

  test("replace restores secret A, and warns about B's own backlog", async () => {
    await create('two', B)
    await broker.publish('two/own', '', { qos: 1 })
    expect(await run(await fileOf(backupOf('two', A)), { onConflict: 'replace' })).toContain('sends the 1 messages')
    expect(new Set(await deliveredTo('two'))).toEqual(new Set(['/two secret-A']))
  })

  test('the same secret is no conflict', async () => {
    await create('same', A)
    expect(await run(await fileOf(backupOf('same', A)))).toContain('The restore is complete')
    expect(await backlog('same')).toBe(1)
  })

  test.each([true, false])('a masked secret matches nothing and replaces nothing (flagged: %s)', async (redacted) => {
    const name = `masked-${redacted}`
    await create(name, B)
    const file = await fileOf(backupOf(name, MASK, redacted))
    expect(await run(file)).toMatch(/Nothing was restored.*its secrets cannot be compared/s)
    expect(await run(file, { onConflict: 'replace' })).toContain('the backup lacks its secrets')
    expect(await backlog(name)).toBe(0)
    await run(file, { redirectBacklog: [`default/${name}`] })
    expect(await backlog(name)).toBe(1)
  })

  test('a rerun skips the backlog of a connector that was changed after the interruption', async () => {
    const records = backupOf('rerun', A)
    const file = await fileOf(records)
    expect((await api('POST', `/restore/file-${files}`, encodeRecords(FORMAT, records.slice(0, 1)))).ok).toBe(true)
    expect((await api('PUT', '/tenants/default/connectors/rerun', { definition: definition('rerun', B) })).ok).toBe(
      true,
    )
    expect(await run(file, { onConflict: 'skip' })).toContain('Skipped the queue of connector "rerun"')
    expect(await backlog('rerun')).toBe(0)
  })
})

describe('the scope of a backup', () => {
  beforeAll(async () => {
    broker = await startBroker(quiet)
  })
  afterAll(() => broker.stop())

  const own: BackupRecord = { type: 'retained', tenant, message: MESSAGE }
  const ban = Buffer.from('{"reason":"","createdMs":1,"expiresMs":null}')
  const foreign: BackupRecord[] = [
    token('root', 'admin', null),
    token('other', 'read', 'acme'),
    { type: 'row', table: 'bans', tenant: '', name: 'client:x', value: ban },
    ...(['tenants-common', 'traffic', 'balancer'] as const).map(
      (section) => ({ type: 'setting', section, name: tenant, value: Buffer.from('{}') }) as const,
    ),
    ...RECORDS.filter(({ type }) => type !== 'queued' && type !== 'subscription'),
  ]

  test('the dry run shows the tenants, the cluster-wide records and the tokens', async () => {
    const output = await run(await fileOf([token('ci', 'read', 'acme'), token('root', 'admin', null), own]), {
      dryRun: true,
    })
    expect(output).toMatch(/tenants +acme, default\ncluster-wide records +tokens: 1\n/)
    expect(output).toMatch(/admin +WHOLE CLUSTER +root\nread +tenant acme +ci\n/)
  })

  test('many weak tokens do not hide a strong one', () => {
    const collector = new ContentsCollector(FORMAT)
    collector.add(Array.from({ length: 1_500 }, (_, at) => token(`t${at}`, 'read', `tenant-${at}`)))
    collector.add([token('root', 'admin', null)])
    const contents = collector.result()
    expect(contents.tokens[0]).toEqual({ tenant: null, name: 'root', role: 'admin' })
    expect(contents).toMatchObject({ moreTokens: 501, hasMoreTenants: true })
  })

  test('the command leaves out every kind of record outside --tenant, and the node refuses it', async () => {
    for (const record of foreign) {
      const refusal = 'The restore is restricted to tenant'
      expect(await run(await fileOf([record]), { tenant, onConflict: 'skip' })).toContain(refusal)
      const response = await api('POST', '/restore/x?tenant=default', encodeRecords(FORMAT, [own, record]))
      expect([response.status, await response.text()]).toEqual([400, expect.stringContaining(refusal)])
    }
    expect(await stored()).toEqual([])
    for (const records of [[own], [...foreign.slice(0, 6), ...RECORDS, own]])
      expect(await run(await fileOf(records), { tenant, onConflict: 'skip' })).toContain('The restore is complete')
    expect(await stored()).toHaveLength(1)
  })
})

describe('the first user of a new cluster', () => {
  const user = (name: string): BackupRecord => ({
    type: 'row',
    ...encodeUser({ tenant, name, passwordHash: null, roles: [], disabled: false, clientId: null, createdMs: 1 }),
  })

  async function withNewCluster(body: () => Promise<void>, options: object = {}): Promise<void> {
    const firstUser = { name: 'admin', passwordHash: generateSecret().passwordHash, backendRole: 'backend' }
    broker = await startBroker({
      ...quiet,
      ...options,
      api: { insecure: true },
      plugins: { auth: 'builtin', authBuiltin: { firstUser } },
    })
    await body().finally(() => broker.stop())
  }

  test("gives way to the backup's user, unless conflicts are skipped", () =>
    withNewCluster(async () => {
      await run(await fileOf([user('admin')]), { onConflict: 'skip' })
      expect(await stored()).not.toContainEqual(user('admin'))
      // The other users fill the batches before the one with the first user.
      const others = Array.from({ length: 2_001 }, (_, at) => user(`a${at}`))
      const file = await fileOf([...others, user('admin')])
      for (const dryRun of [true, false]) {
        const output = await run(file, { dryRun })
        expect(output).toContain('replaces the first user of this new cluster')
        expect(output).not.toContain('failed')
      }
      expect(await stored()).toContainEqual(user('admin'))
    }))

  test.each([
    ['another user exists', async () => run(await fileOf([user('other')]), { onConflict: 'skip' })],
    ['it was changed', async () => run(await fileOf([{ ...user('admin'), value: CHANGED } as BackupRecord]))],
  ])('is a conflict once %s', (_, change) =>
    withNewCluster(async () => {
      await change()
      expect(await run(await fileOf([user('admin')]))).toMatch(/Nothing was restored.*user "admin"/s)
    }),
  )

  const configured = async () =>
    (await stored()).flatMap((each) =>
      each.type === 'row' && each.tenant === tenant && ['admin', 'backend'].includes(each.name) ? each.name : [],
    )

  test('stays deleted, like its role, after a restore into an empty node and a restart', async () => {
    const file = join(directory, 'without-admin')
    await withNewCluster(async () => {
      for (const path of ['users/admin', 'roles/backend']) await api('DELETE', `/tenants/default/${path}`)
      writeFileSync(file, Buffer.from(await (await api('GET', '/backup')).arrayBuffer()))
    })
    const onDisk = { store: { engine: 'lmdb' }, node: { data: join(directory, 'data') } }
    await withNewCluster(async () => {
      expect(await run(file, { dryRun: true })).toContain('A restore deletes user "admin"')
      expect(await configured()).toEqual(['backend', 'admin'])
      expect(await run(file)).toMatch(/is complete.*Deleted role "backend".*Deleted user "admin"/s)
      expect(await run(file)).not.toMatch(/admin|failed/)
    }, onDisk)
    await withNewCluster(async () => expect(await configured()).toEqual([]), onDisk)
  })

  test.for(['50485092', 'fa4c17ad', '68417114', 'd8d05977', 'ed383d02', 'b25156fe', '6a84a155', '5243c3a9'])(
    'is deleted by a backup of release %s that lacks it',
    { tags: ['long'] },
    (release) =>
      withNewCluster(async () => {
        expect(await run(`test/compat/released/${release}/cluster.backup`)).toContain('Deleted user "admin"')
        expect(await configured()).toEqual([])
      }),
  )

  test('is kept if the backup does not cover it, and with a warning if conflicts are skipped or other users exist', () =>
    withNewCluster(async () => {
      for (const header of [{ tenant: 'acme' }, { tenant, source: 'flockmq 0.5.0 import mosquitto' }]) {
        expect(await run(await fileOf([], header))).not.toMatch(/admin|failed/)
      }
      for (const onConflict of ['skip', 'fail', 'replace'] as const) {
        expect(await run(await fileOf([user('other')]), { onConflict })).toMatch(/Kept user "admin".*password logs in/)
      }
      expect(await configured()).toEqual(['backend', 'admin'])
    }))

  test('gives a user without a role full access only if the backup predates the stored role', () =>
    withNewCluster(async () => {
      const mayPublish = async (path: string) => {
        const response = await api('GET', `/tenants/${path}/access?action=publish&topic=$any/topic`)
        return ((await response.json()) as { allowed: boolean }).allowed
      }
      const rowsOf = (tenant: string, ...rows: BackupRecord[]) => rows.map((row) => ({ ...row, tenant }))
      const closed: BackupRecord = { type: 'row', ...encodeRole({ tenant, name: 'default', rules: [] }) }
      const file = await fileOf([...rowsOf('newer', closed, user('a')), ...rowsOf('older', user('a'))])
      const output = await run(file)
      expect(output.match(/Tenant \w+ has users without a role/g)).toEqual(['Tenant older has users without a role'])
      expect([await mayPublish('older/users/a'), await mayPublish('newer/users/a')]).toEqual([true, false])
      const { findings } = (await (await api('GET', '/doctor')).json()) as { findings: { message: string }[] }
      expect(findings.map(({ message }) => message)).toContainEqual(
        expect.stringMatching(/without a user role.*0\.8\.0: older\. /),
      )
    }))

  test('grants JWTs nothing, and warns until the tenant has the role default', async () => {
    const authJwt = { secret: 'a-secret-of-more-than-thirty-two-bytes', algorithms: ['HS256' as const] }
    broker = await startBroker({ ...quiet, api: { insecure: true }, plugins: { auth: 'jwt', authJwt } })
    try {
      const retained: BackupRecord = { type: 'retained', tenant, message: { ...MESSAGE, retain: true } }
      expect(await run(await fileOf([retained]))).toContain('In a tenant without the user role "default"')
      expect(await (await api('GET', `/tenants/${tenant}/roles/default`)).json()).toMatchObject({ rules: [] })
      const role: BackupRecord = { type: 'row', ...encodeRole({ tenant, name: 'default', rules: [] }) }
      expect(await run(await fileOf([role, retained]), { onConflict: 'skip' })).not.toContain('without the user role')
    } finally {
      await broker.stop()
    }
  })

  test('is missing on a node without authentication, where a restore of users warns', async () => {
    broker = await startBroker(quiet)
    try {
      expect(await run(await fileOf([user('other')]))).toContain('this node does not use them for logins')
    } finally {
      await broker.stop()
    }
  })

  test('is awaited by a restore, and after a day its deletion is a conflict', async () => {
    const options = { name: 'admin', passwordHash: generateSecret().passwordHash }
    const parts = { records: new MemoryRecords(), firstUserKeys: firstUserKeys(options) }
    const report = new RestoreReport(FORMAT)
    const probe = () => reportFirstUser({ parts, report } as unknown as RestoreStep, Date.now() + 25 * 3_600_000)
    await expect(probe()).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    await new FirstUser(options, parts.records, systemClock, silentLogger).start(30_000)
    await probe()
    new AbsentFirstUser(report, HEADER, { onConflict: 'fail' }).addTo(report)
    expect(report).toMatchObject({ conflicts: 2, warnings: [] })
    new AbsentFirstUser(report, HEADER, { onConflict: 'replace' }).addTo(report)
    expect(report.warnings).toEqual(
      ['role "first-user"', 'user "admin"'].map((each) => expect.stringContaining(`Deleted ${each}`)),
    )
  })

  const CHANGED = Buffer.from(
    JSON.stringify({ passwordHash: null, roles: [], disabled: true, clientId: null, createdMs: Date.now() }),
  )
})
