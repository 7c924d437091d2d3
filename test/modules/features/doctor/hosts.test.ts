/** Runs `flockmq doctor` as a user would: on the secured cluster of `flockmq init`, with each node on its own host. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { formatReport } from '../../../../src/features/doctor/cli/format.ts'
import type { DoctorReport } from '../../../../src/features/doctor/report.ts'
import { Fleet } from '../../../support/fleet.ts'
import { Network } from '../../../support/network.ts'
import { until } from '../../../support/wait.ts'
import { type CliProcess, endAll, runCli, spawnCli } from '../../cli/run-cli.ts'

const HOSTS = ['alpha', 'beta', 'gamma', 'delta']
const [ALPHA, BETA, GAMMA, DELTA] = [0, 1, 2, 3]
/** These depend on the machine that runs the test. */
const MACHINE_CHECKS = ['cpu', 'disk', 'files']

describe.skipIf(Network.unavailableReason() !== null)('doctor on separate hosts', () => {
  const nodes: CliProcess[] = []
  let network: Network
  let fleet: Fleet
  let init: { password: string }

  const path = (name: string) => join(fleet.directory, name)
  const set = (...settings: string[]) => settings.flatMap((setting) => ['--set', setting])
  const flagsOf = (host: number) => [
    '--data',
    path(`data-${host}`),
    ...(host === DELTA ? [] : ['-c', path('init/flockmq.yml')]),
  ]
  const run = (host: number, ...args: string[]) => runCli([...args, ...flagsOf(host)], { prefix: network.prefix(host) })

  async function start(host: number, ...args: string[]): Promise<void> {
    writeFileSync(path(`clock-${host}`), '0')
    nodes[host] = await spawnCli(['start', ...flagsOf(host), ...args], {
      prefix: network.prefix(host),
      nodeFlags: ['--import', resolve('test/support/fake-clock.js')],
      env: { FAKE_CLOCK_FILE: path(`clock-${host}`) },
    })
    await nodes[host].waitFor(/^(ready|started) /m)
  }

  async function kill(host: number): Promise<void> {
    nodes[host]?.kill('SIGKILL')
    await nodes[host]?.finished
  }

  /** Waits until the command exits with `code`, and has exactly one finding for each pattern. */
  async function expectFindings(host: number, code: number, patterns: string[], ...args: string[]): Promise<void> {
    await until(async () => {
      const result = await run(host, 'doctor', '--json', ...args)
      expect(result.stderr).toBe('')
      const report = JSON.parse(result.stdout) as DoctorReport
      const findings = report.findings.filter(({ check }) => !MACHINE_CHECKS.includes(check))
      const texts = findings.map(({ message, related }) => [message, ...related].join(' '))
      expect(texts, formatReport(report)).toEqual(patterns.map((pattern) => expect.stringMatching(pattern)))
      expect(result.code).toBe(code)
    })
  }

  beforeAll(async () => {
    network = Network.open(HOSTS.length)
    network.nameHosts(HOSTS)
    fleet = new Fleet()
    const args = ['init', path('init'), '--tls', '--cluster', 'alpha,beta,gamma', '--json']
    init = JSON.parse((await runCli(args, { prefix: network.prefix(ALPHA) })).stdout)
    await Promise.all([ALPHA, BETA, GAMMA].map((host) => start(host)))
    await expectFindings(ALPHA, 0, [])
  })

  afterEach(async () => {
    await kill(DELTA)
    for (const host of HOSTS.keys()) network.unblock(host)
  })

  afterAll(async () => {
    await endAll()
    await fleet?.end()
    network?.end()
  })

  test('the bundle has none of the secrets that init has generated', async () => {
    expect((await run(BETA, 'doctor', '--bundle', path('bundle.json'))).stderr).toContain('3 of 3 nodes')
    const secrets = ['api-token', 'cluster-secret', 'tls-key.pem'].flatMap((name) =>
      readFileSync(path(`init/${name}`), 'utf8')
        .trim()
        .split('\n'),
    )
    const hash = /passwordHash: .*\$([^'"\s]+)/.exec(readFileSync(path('init/flockmq.yml'), 'utf8'))![1]!
    const bundle = readFileSync(path('bundle.json'), 'utf8')
    for (const secret of [...secrets, init.password, hash]) expect(bundle).not.toContain(secret.trim())
  })

  test.each([
    ['tcp', 7946, 'gossip TCP'],
    ['udp', 7946, 'gossip UDP'],
    ['tcp', 7947, 'RPC'],
  ] as const)('%s port %i is closed', async (protocol, port, name) => {
    network.block(GAMMA, protocol, port)
    await expectFindings(ALPHA, 4, [
      `alpha, beta cannot reach gamma.* over ${name}\\. .*${network.address(GAMMA)}:${port}`,
    ])
  })

  test('a joiner has the default cluster.host, and its seed only as a flag', async () => {
    await expectFindings(DELTA, 3, ['set cluster.host to', 'No node is running'], '--seed', 'alpha')
    await start(DELTA, '--seed', 'alpha')
    await expectFindings(DELTA, 4, [`${network.address(ALPHA)}:7946 .*set cluster.host to`])
  })

  test('a joiner has another secret', async () => {
    await start(
      DELTA,
      '--seed',
      'alpha',
      '--seed',
      'beta',
      ...set('cluster.host=0.0.0.0', 'cluster.secret=another-secret-0123456789'),
    )
    await expectFindings(DELTA, 4, ['has another cluster.secret'])
  })

  test('a renewed certificate is refused', async () => {
    const file = path('init/tls-cert.pem')
    const [valid, key] = [readFileSync(file), readFileSync(path('init/tls-key.pem'))]
    writeFileSync(path('init/tls-key.pem'), valid)
    await expectFindings(ALPHA, 4, ['^alpha, beta, gamma: The changed files are not in use'])
    writeFileSync(path('init/tls-key.pem'), key)
  })

  test('a silent seed is shown by name, until a reload removes it', { tags: ['long'] }, async () => {
    const file = path('init/flockmq.yml')
    const original = readFileSync(file, 'utf8')
    const reload = async (text: string) => {
      writeFileSync(file, text)
      expect(await run(ALPHA, 'config', 'reload')).toMatchObject({ code: 0 })
    }
    await reload(original.replace('gamma:7946', 'delta:7946'))
    await expectFindings(ALPHA, 0, [`^alpha cannot reach delta at ${network.address(DELTA)}:7946`])
    await reload(original)
    await expectFindings(ALPHA, 0, [])
  })

  test('a clock is wrong', async () => {
    writeFileSync(path(`clock-${ALPHA}`), '120000')
    await expectFindings(ALPHA, 0, ['alpha is 120 s ahead'])
    writeFileSync(path(`clock-${ALPHA}`), '0')
  })

  test('a node is killed, and returns with other settings and a wrong RPC address', async () => {
    await kill(GAMMA)
    await expectFindings(ALPHA, 4, ['^alpha, beta cannot reach gamma\\. '])
    await expectFindings(GAMMA, 3, ['No node is running'])
    await start(GAMMA, ...set('retain.replicas=1', `rpc.advertise=${network.address(GAMMA)}:17947`))
    await expectFindings(ALPHA, 4, ['over RPC.*:17947.*rpc.advertise', 'retain.replicas'])
    await kill(GAMMA)
    await start(GAMMA)
    await expectFindings(ALPHA, 0, [])
  })

  test('a seed is in a second cluster', async () => {
    const flags = set('cluster.host=0.0.0.0', `cluster.secretFile=${path('init/cluster-secret')}`)
    await start(DELTA, ...flags)
    await until(async () => expect((await run(DELTA, 'pub', '-t', 'a', '-m', 'b', '--retain', '-q', '1')).code).toBe(0))
    await kill(DELTA)
    await expectFindings(
      DELTA,
      3,
      ['Node alpha at .* second cluster', 'No node is running'],
      '--seed',
      'alpha',
      ...flags,
    )
  })

  test('a path drops large packets', async () => {
    network.dropLargePackets(GAMMA, BETA, 1_000)
    network.dropLargePackets(BETA, GAMMA, 1_000)
    await expectFindings(ALPHA, 4, ['MTU'])
  })
})
