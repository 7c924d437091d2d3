import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { generateSecret } from '../../../src/auth/generated-secret.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { inspectConfig } from '../../../src/config/index.ts'
import { AuthenticationFile } from '../../../src/data-dir/authentication-file.ts'
import { checkStored } from '../../../src/features/config/check-stored.ts'
import { startBroker } from '../../../src/index.ts'
import { fewerInCi } from '../../suite/long.ts'
import { ANY_PORTS, endAll, runCli, spawnCli } from '../cli/run-cli.ts'

let directory: string
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'flockmq-authentication-'))
})
afterEach(async () => {
  await endAll()
  rmSync(directory, { recursive: true, force: true })
})

/** Does what a start does with the file, and returns the refusal. */
function serve(settings: string, environment: Record<string, string> = {}, file: string | null = null): string[] {
  const machine = { hostName: 'test', memoryBytes: 2 ** 30, cores: 1 }
  const loaded = inspectConfig({ file, settings: settings.split(' ').filter(Boolean), environment, machine })
  const record = new AuthenticationFile({ dataPath: directory, launch: { command: 'flockmq start', file } })
  const problems = record.problems(loaded)
  if (problems.length === 0) record.record(loaded, { ...silentLogger, level: 'info' })
  return problems
}

const TLS = 'mqtt.listeners.tls.type=tls'
const CERTIFICATES = 'mqtt.listeners.tls.tls.requireClientCert'

test.each([
  ...['builtin', 'file', 'jwt', 'http', 'postgres', './auth.js'].map((auth) => [
    `plugins.auth=${auth}`,
    '',
    'plugins.auth=none',
  ]),
  ['plugins.auth=builtin', 'mqtt.listeners.tcp.auth=builtin', 'plugins.auth=none'],
  ['mqtt.listeners.tcp.auth=jwt', 'plugins.auth=none', 'mqtt.listeners.tcp.auth=none'],
  [`${TLS} ${CERTIFICATES}=true`, '', 'plugins.auth=none'],
  [`${TLS} ${CERTIFICATES}=true`, `${TLS} plugins.auth=none`, `${CERTIFICATES}=false`],
  ['api.token=secret', '', 'api.insecure=true'],
  ['api.tokens.ci.token=secret', '', 'api.insecure=true'],
  ['cluster.secret=secret', '', 'cluster.insecure=true'],
  ['rpc.tls.cert=node.pem', '', 'cluster.insecure=true'],
])('after "%s", every start with "%s" needs %s', (before, after, off) => {
  expect(serve(before)).toEqual([])
  expect(serve(after)[2]?.split('start with: ')[1]).toBe(`--set ${off}`)
  expect(serve(`${after} ${off}`)).toEqual([])
  expect(serve(after)).toHaveLength(3)
  expect(serve(before)).toEqual([])
})

test.each([
  ['', ''],
  ['plugins.auth=file', 'plugins.auth=builtin'],
  ['plugins.auth=file', 'mqtt.listeners.tcp.auth=file mqtt.listeners.ws.auth=none'],
  ['plugins.auth=file', 'node.roles=inbox'],
  ['mqtt.listeners.tcp.auth=jwt', 'plugins.auth=jwt'],
  ['mqtt.listeners.tcp.auth=jwt', 'mqtt.listeners.tcp.enabled=false'],
  ['mqtt.listeners.old.auth=jwt', 'mqtt.listeners.new.auth=jwt'],
  [`${TLS} ${CERTIFICATES}=true`, `${TLS} plugins.auth=builtin`],
  ['api.token=secret', 'api.tokens.ci.token=other'],
  ['rpc.tls.cert=node.pem', 'cluster.secret=secret'],
])('"%s" may change to "%s"', (before, after) => {
  expect([serve(before), serve(after)]).toEqual([[], []])
})

test('a refusal names where each key came from, and no secret is stored', () => {
  const file = join(directory, 'my broker.yml')
  writeFileSync(file, `plugins:\n  auth: \${AUTH:-}`)
  serve('', { AUTH: 'builtin', FLOCKMQ_API_TOKEN: 'hunter2' }, file)
  expect(serve('', {}, file)[0]).toContain(`plugins.auth (from "${file}") and api.token (from the environment)`)
  expect(serve('')[1]).toContain(`run: flockmq start -c '${file}' --data ${directory}`)
  expect(readFileSync(join(directory, 'authentication.json'), 'utf8')).not.toContain('hunter2')
})

test('the library refuses to start without the earlier provider, and releases the directory', async () => {
  const node = { data: directory }
  await (await startBroker({ node, plugins: { auth: 'builtin' } })).stop()
  await expect(startBroker({ node })).rejects.toThrow(/startBroker\n.*configure plugins.auth: none$/)
  await (await startBroker({ node, plugins: { auth: 'none' } })).stop()
})

test('neither a reload nor a plain start drops the authentication that init wrote', async () => {
  const options = { cwd: directory }
  const file = join(directory, 'flockmq.yml')
  const flags = [...ANY_PORTS, ...['api', 'cluster'].flatMap((key) => ['--set', `${key}.host=127.0.0.1`])]
  await runCli(['init'], options)
  writeFileSync(file, readFileSync(file, 'utf8').replace(/^( +)type: tls$/m, '$&\n$1enabled: false'))
  const node = await spawnCli(['start', '-c', 'flockmq.yml', ...flags], options)
  await node.waitFor(/^ready/m)
  writeFileSync(file, readFileSync(file, 'utf8').replace(/tokenFile:.*/, ''))
  node.kill('SIGHUP')
  await node.waitFor(/Cannot reload the configuration.*leaves out api.token/)
  node.kill('SIGTERM')
  await node.finished

  for (const command of [['start'], ['config', 'check']]) {
    const refused = await runCli([...command, ...flags], options)
    expect(refused).toMatchObject({ code: 2, stderr: expect.stringContaining(`run: flockmq start -c ${file}\n`) })
  }
  // An earlier release leaves no such file, but its store has the first user.
  rmSync(join(directory, 'data', 'authentication.json'))
  for (const command of [['start'], ['config', 'check']]) {
    const refused = await runCli([...command, ...flags], options)
    expect(refused).toMatchObject({ code: 2, stderr: expect.stringContaining('flockmq start -c FILE') })
  }
})

test.each(fewerInCi(['rocksdb', 'lmdb'] as const))(
  'an earlier release may have had its first user on one listener only (%s)',
  async (engine) => {
    const firstUser = { name: 'admin', passwordHash: generateSecret().passwordHash }
    const config = {
      node: { data: directory },
      store: { engine },
      mqtt: { listeners: { lan: { host: '127.0.0.1', port: 0, auth: 'builtin' } } },
      plugins: { authBuiltin: { firstUser } },
    }
    const check = async (...settings: string[]) => {
      const machine = { hostName: 'test', memoryBytes: 2 ** 30, cores: 1 }
      const loaded = inspectConfig({
        file: null,
        settings: [`node.data=${directory}`, ...settings],
        environment: {},
        machine,
      })
      const warnings: string[] = []
      return [...(await checkStored(loaded, { command: 'flockmq start', file: null }, warnings)), ...warnings].join(
        '\n',
      )
    }
    const running = await startBroker(config)
    try {
      rmSync(join(directory, 'authentication.json'))
      const lan = ['mqtt.listeners.lan.port=0', 'mqtt.listeners.lan.auth=builtin']
      expect(await check()).toContain('leaves out plugins.auth')
      expect(await check(...lan)).toBe('')
      expect(await check(...lan, 'cluster.name=other')).toContain('cluster.name is "other"')
      expect(await check(...lan, `store.engine=${engine === 'lmdb' ? 'rocksdb' : 'lmdb'}`)).toContain('was written by')
    } finally {
      await running.stop()
    }
    await expect(startBroker({ node: config.node })).rejects.toThrow('leaves out plugins.auth')
    // The second start shows that the first has not recorded `plugins.auth`.
    for (let start = 0; start < 2; start++) await (await startBroker(config)).stop()
  },
)
