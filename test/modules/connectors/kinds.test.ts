/** Checks that a connector kind is its folder, its entry in src/connectors/kinds.ts and its feature gate. */
import { execFile } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { CONNECTOR_TYPES, kindOf } from '../../../src/connectors/kinds.ts'
import { listConnectorTypes } from '../../../src/features/connectors/views.ts'
import { freePorts } from '../../support/free-ports.ts'
import { repeatCommand } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { importsOf, stripComments } from '../../tidy-rules.ts'
import { ANY_PORTS, endAll, runCli, spawnCli } from '../cli/run-cli.ts'

test.each(CONNECTOR_TYPES)('the keys that the kind %s lists are its options', (type) => {
  const { destinationKeys, source, connectionKeys, optionLabels = {} } = kindOf(type)
  const { options } = listConnectorTypes().types[CONNECTOR_TYPES.indexOf(type)] as { options: { key: string }[] }
  const known = options.map(({ key }) => key.replace(/^.*\*\./, ''))
  const listed = [...destinationKeys, ...(source?.keys ?? []), ...connectionKeys, ...Object.keys(optionLabels)]
  expect(listed.filter((key) => !known.includes(key))).toEqual([])
})

test('code outside the folder of a kind neither branches on the kind nor imports it', () => {
  const anyKind = `(?:${CONNECTOR_TYPES.join('|')})`
  // `mqtt` and `http` are also a role, a URL scheme and more, so they are found only where they are used as a type.
  const branch = new RegExp(`\\btype (?:===|!==) '${anyKind}'|\\bcase '${anyKind}'|'kafka'|\\bkafka:`)
  const inKind = new RegExp(`/src/connectors/${anyKind}/`)
  const found = readdirSync('src', { recursive: true, encoding: 'utf8' }).flatMap((name) => {
    const path = resolve('src', name)
    if (!/\.tsx?$/.test(path) || inKind.test(path) || /connectors\/kinds\.ts$|console\/api\//.test(path)) return []
    const text = readFileSync(path, 'utf8')
    const imports = importsOf(text).filter((specifier) => inKind.test(resolve(path, '..', specifier)))
    const branches = name.includes('connector') ? (branch.exec(stripComments(text, false)) ?? []) : []
    return [...imports.map((specifier) => specifier.replace(/^.*?(\w+\/[\w-]+\.ts)$/, '$1')), ...branches].map(
      (what) => `${name}: ${what}`,
    )
  })
  // Only bridges have a session at the remote broker, and resend retained messages.
  expect(found.sort()).toEqual([
    'connectors/manager/records.ts: mqtt/definition.ts',
    'connectors/queue/queues.ts: mqtt/resend-retained.ts',
    'features/connectors/backup.ts: mqtt/client-id.ts',
  ])
})

const KIND = `
import { OUT_RULE_OPTIONS, TLS_OPTIONS } from '../options.ts'
const text = { type: 'string', default: null, required: true, sentence: 'A text.' }
export const TABLE_KIND = {
  label: 'Table',
  description: 'Writes messages to tables.',
  options: {
    dsn: text,
    password: { type: 'secret', default: null, sentence: 'Password.' },
    out: { type: 'records', entryName: 'rule', max: 4, sentence: 'Rules.', entries: { ...OUT_RULE_OPTIONS, table: text } },
    tls: { type: 'group', sentence: 'TLS.', options: TLS_OPTIONS },
  },
  check: ({ dsn }) => (dsn.startsWith('table:') ? [] : [{ key: 'dsn', problem: 'must be a table URL' }]),
  loadDriver: async () => (await import('./driver.ts')).driver,
  gate: 'table-connector',
  sendsByRule: true,
  destinationKeys: ['dsn'],
  connectionKeys: ['dsn', 'password'],
  addressExample: 'table://host/database',
}`
const DRIVER = `
process.stdout.write('table driver loaded\\n')
export const driver = {
  test: async ({ connector: { definition } }) => {
    throw new Error('refused ' + definition.password + ' at ' + definition.dsn)
  },
  open: async ({ connector: { definition } }) => ({
    limits: { messagesMax: 10, bytesMax: 1024, batchesMax: 1 },
    send: async (batch) =>
      batch.map(({ message }) => (process.stdout.write('row ' + definition.out[0].table + ' ' + message.topic + '\\n'), null)),
    close() {},
  }),
}`

/** Builds a copy of the sources that has one more kind, and returns its directory. */
async function buildWithKind(): Promise<string> {
  const root = mkdtempSync(join(tmpdir(), 'flockmq-kind-'))
  onTestFinished(async () => {
    await endAll()
    rmSync(root, { recursive: true, force: true })
  })
  for (const name of ['src', 'proto', 'deploy/package', 'package.json', 'package-lock.json', 'tsconfig.json'])
    cpSync(name, join(root, name), { recursive: true })
  symlinkSync(resolve('node_modules'), join(root, 'node_modules'))
  const folder = join(root, 'src/connectors')
  mkdirSync(join(folder, 'table'))
  writeFileSync(join(folder, 'table/kind.ts'), KIND)
  writeFileSync(join(folder, 'table/driver.ts'), DRIVER)
  const registered = readFileSync(join(folder, 'kinds.ts'), 'utf8').replace('KINDS = {', '$& table: TABLE_KIND,')
  writeFileSync(join(folder, 'kinds.ts'), `import { TABLE_KIND } from './table/kind.ts'\n${registered}`)
  const gates = join(root, 'src/cluster/feature-gates.ts')
  writeFileSync(gates, readFileSync(gates, 'utf8').replace('FEATURE_GATES = {', "$& 'table-connector': '0.5.0',"))
  await promisify(execFile)(process.execPath, ['deploy/package/build.ts'], { cwd: root })
  return root
}

test('a registered kind works in the configuration, the API and the command line', async () => {
  const cwd = await buildWithKind()
  const [port] = await freePorts(1)
  const address = `http://127.0.0.1:${port}`
  const options = { cwd, program: join(cwd, 'build/main.js'), env: { FLOCKMQ_API_TOKEN: 'owner-9b1deb4d3b7d' } }
  const cli = (args: string, input = '') => runCli([...args.split(' '), '--api', address], { ...options, input })
  const api = async (path: string, body?: object) => {
    const headers = { authorization: `Bearer ${options.env.FLOCKMQ_API_TOKEN}`, 'content-type': 'application/json' }
    const init = body === undefined ? { headers } : { headers, method: 'POST', body: JSON.stringify(body) }
    return (await fetch(`${address}/api/v1${path}`, init)).json()
  }
  const out = [{ filter: 'a/#', table: 'readings' }]
  const definition = { type: 'table', dsn: 'table://user:url-secret@db/main', password: 'own-secret', out }

  writeFileSync(join(cwd, 'bad.yml'), JSON.stringify({ connectors: { db: { ...definition, dsn: 'other' } } }))
  const checked = await runCli(['config', 'check', '-c', 'bad.yml'], options)
  expect(checked.stderr).toContain('connectors.db.dsn: must be a table URL')

  const node = await spawnCli(['start', ...ANY_PORTS, '--set', `api.port=${port}`], options)
  const kind = { type: 'table', label: 'Table', connectionKeys: ['dsn', 'password'] }
  await until(async () =>
    expect(await api('/connector-types').catch(() => null)).toMatchObject({
      types: expect.arrayContaining([expect.objectContaining(kind)]),
    }),
  )
  expect(node.stdout).not.toContain('table driver loaded')

  // The connector can be created once the kind's feature gate is open.
  const create = () => cli('connectors create db', JSON.stringify(definition))
  expect((await repeatCommand('connectors create', create)).stderr).toBe('')
  expect(JSON.stringify(await api('/gates'))).toContain('table-connector')
  await api('/tenants/default/publish', { topic: 'a/1', payload: 'x', qos: 1 })
  await node.waitFor(/row readings a\/1/)

  const shown = await api('/tenants/default/connectors/db')
  expect(shown).toMatchObject({ typeLabel: 'Table', target: 'table://********@db/main' })
  const tested = await api('/tenants/default/connectors/db/test', {})
  expect(tested).toMatchObject({ ok: false, error: 'refused ******** at table://user:********@db/main' })
  expect(JSON.stringify(shown) + node.stdout + node.stderr).not.toMatch(/url-secret|own-secret/)
})
