import { once } from 'node:events'
import { copyFileSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { readConfigFile } from '../../../../src/config/config-file.ts'
import type { ImportReport } from '../../../../src/features/import/cli/report.ts'
import { freePort } from '../../../support/free-ports.ts'
import { until } from '../../../support/wait.ts'
import { runCli, spawnCli } from '../../cli/run-cli.ts'
import { FIXTURES, fixture } from './convert.ts'

const folder = mkdtempSync(join(tmpdir(), 'flockmq-import-'))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

test('import mosquitto writes a valid configuration into private files, and overwrites nothing', async () => {
  const args = ['import', 'mosquitto', `${FIXTURES}/mosquitto.conf`, '--out', folder, '--json']
  const { code, stdout } = await runCli(args)
  const report = JSON.parse(stdout)
  expect({ code, ...report }).toMatchObject({
    code: 0,
    problems: [],
    backup: null,
    next: [expect.stringContaining('start')],
  })
  const names = [
    'bridge-cloud.password',
    'cluster.secret',
    'flockmq.yml',
    'import-notes.txt',
    'mosquitto.acl',
    'users.passwd',
  ]
  expect(readdirSync(folder).sort()).toEqual(names)
  expect(names.map((name) => statSync(join(folder, name)).mode & 0o777)).toEqual(names.map(() => 0o600))
  expect(await runCli(args)).toMatchObject({ code: 2, stdout: '', stderr: expect.stringContaining('use --force') })
})

test('the printed steps restore the sessions before a client can connect', async () => {
  const { next, config } = await importText(`persistence true\npersistence_file /mosquitto.db`)
  expect(next).toEqual([
    `flockmq start --daemon -c ${config} --set node.roles=dist,inbox,retain,api`,
    expect.stringMatching(/^flockmq restore /),
    `flockmq stop -c ${config}`,
    `flockmq start --daemon -c ${config}`,
  ])
})

async function importText(text: string) {
  const root = mkdtempSync(join(tmpdir(), 'flockmq-import-'))
  onTestFinished(() => rmSync(root, { recursive: true, force: true }))
  const [file, out] = [join(root, 'mosquitto.conf'), join(root, 'moved')]
  writeFileSync(file, text)
  writeFileSync(join(root, 'passwd'), fixture('passwd'))
  copyFileSync(join(import.meta.dirname, 'mosquitto-2.0.11.db'), join(root, 'mosquitto.db'))
  const { code, stdout } = await runCli(['import', 'mosquitto', file, '--root', root, '--out', out, '--json'])
  const { problems, next } = JSON.parse(stdout) as ImportReport
  return { code, problems, next, config: join(out, 'flockmq.yml') }
}

const hasIpv6 = Object.values(networkInterfaces()).some((own) => own?.some(({ address }) => address === '::1'))

test.skipIf(!hasIpv6)('an imported node serves IPv4 and IPv6 on one port, each with its own settings', async () => {
  const port = await freePort()
  const { code, problems, config } = await importText(`plugin_load users C:\\mosquitto_password_file.dll
    plugin_opt_password_file C:\\passwd
    listener ${port} 0.0.0.0
    plugin_use users
    listener ${port} ::
    plugin_use users
    use_username_as_clientid true`)
  expect({ code, problems }).toEqual({ code: 0, problems: [] })
  const anyPorts = ['api', 'cluster', 'rpc'].flatMap((name) => ['--set', `${name}.port=0`])
  const node = await spawnCli(['start', '-c', config, ...anyPorts])
  onTestFinished(async () => {
    node.kill('SIGKILL')
    await node.finished
  })
  const connect = async (host: string, clientId: string) => {
    const login = { username: 'alice', password: 'alice-pw', clientId, reconnectPeriod: 0 }
    const client = await connectAsync(`mqtt://${host}:${port}`, login, false)
    onTestFinished(() => client.endAsync(true))
    return client
  }
  const first = await until(() => connect('127.0.0.1', 'alice'))
  const takenOver = once(first as never, 'close')
  expect((await connect('[::1]', 'another')).connected).toBe(true)
  await takenOver
})

test.runIf(process.platform === 'linux')('an import that would not start says why, and exits with 1', async () => {
  const { code, problems } = await importText(`listener 20001 192.0.2.1
    listener 20002 0.0.0.0
    listener 20002 127.1
    listener 0 /tmp/${'x'.repeat(110)}`)
  expect(code).toBe(1)
  expect(problems).toEqual([
    expect.stringMatching(/^mqtt.listeners.unix.path: .* is longer than 107 bytes$/),
    expect.stringContaining('mqtt.listeners.tcp.host: "192.0.2.1" is not an address of this machine'),
    expect.stringContaining('mqtt.listeners.tcp-3: 127.0.0.1:20002 is also used by mqtt.listeners.tcp-2'),
  ])
})

test.each([
  ['mosquitto', 'mosquitto.conf'],
  ['bifromq', 'standalone.yml'],
])('a configuration of %s given to -c names the import command', (origin, name) => {
  const file = `${FIXTURES}/${name}`
  expect(readConfigFile(file)).toEqual([expect.stringContaining(`flockmq import ${origin} ${file} --out DIR`)])
})
