/** Commands that select no node. The default ports are replaced through the environment with those of a test node. */
import { mkdirSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { freePorts } from '../../support/free-ports.ts'
import { endAll, runCli } from '../cli/run-cli.ts'
import { temporaryFolder } from '../plugin/helpers.ts'

let open: TestBroker
let withToken: TestBroker

beforeAll(async () => {
  open = await startBroker()
  withToken = await startBroker({ set: ['api.token=owner-9b1deb4d3b7d'] })
})
afterAll(() => Promise.all([open.stop(), withToken.stop()]))
afterEach(endAll)

function portsOf(node: TestBroker) {
  return { FLOCKMQ_API_PORT: new URL(node.api).port, FLOCKMQ_MQTT_LISTENERS_TCP_PORT: String(node.port) }
}

function runElsewhere(env: Record<string, string>, ...args: string[]) {
  return runCli(args, { cwd: temporaryFolder(), env })
}

test.each([
  ['without', () => open],
  ['with', () => withToken],
])('status, pub and sub find a node %s an API token from any directory', async (_, node) => {
  const env = portsOf(node())
  const status = await runElsewhere(env, 'status')
  expect(status).toMatchObject({ code: 0, stdout: expect.stringContaining(`ready, api ${node().api}\n`) })
  expect(await runElsewhere(env, 'pub', '-t', 'a', '-m', 'hello', '-q', '1', '-r')).toMatchObject({ code: 0 })
  expect(await runElsewhere(env, 'sub', '-t', 'a', '-C', '1')).toEqual({ code: 0, stdout: 'hello\n', stderr: '' })
})

test("in a stopped node's directory, a command names the cluster that it uses instead", async () => {
  const cwd = temporaryFolder()
  mkdirSync(`${cwd}/data`)
  const bench = ['bench', 'idle', '-n', '1', '--seconds', '1', '--quiet', '--json']
  const { cluster } = (await (await fetch(`${open.api}/api/v1/status`)).json()) as {
    cluster: { name: string; id: string }
  }
  const notice = `flockmq: No node is running on ./data: using the cluster "${cluster.name}" (${cluster.id}) at ${open.api}\n`
  const commands = [['doctor', '--json'], bench, ['status', '--json']]
  for (const { stdout, stderr } of await Promise.all(
    commands.map((args) => runCli(args, { cwd, env: portsOf(open) })),
  )) {
    expect(stderr).toBe(notice)
    expect(JSON.parse(stdout)).toBeTypeOf('object')
  }
  expect((await runElsewhere(portsOf(withToken), 'doctor')).stderr).toContain(`using the cluster at ${withToken.api}\n`)
})

test('there is no fallback if a data directory or a configuration file is given', async () => {
  const env = portsOf(open)
  const file = `${process.cwd()}/conf/standalone.yml`
  const results = [
    await runElsewhere(env, 'status', '--data', 'data'),
    await runElsewhere(env, 'status', '-c', file),
    await runElsewhere({ ...env, FLOCKMQ_NODE_DATA: 'data' }, 'status'),
    await runElsewhere({ ...env, FLOCKMQ_CONFIG: file }, 'status'),
  ]
  expect(results.map(({ code }) => code)).toEqual([3, 3, 3, 3])
})

test('without a node, the error names both places that were tried', async () => {
  const [port] = await freePorts(1)
  const { code, stderr } = await runElsewhere({ ...portsOf(open), FLOCKMQ_API_PORT: String(port) }, 'status')
  expect(code).toBe(3)
  expect(stderr).toContain(`No node is running on ./data or at http://127.0.0.1:${port}:`)
})

test.each([
  ['is not mistaken for a node', '{}', 3],
  ['never receives a configured token', '{"ready":true,"reasons":[]}', 0],
])('another program on the API port %s', async (_, body, exitCode) => {
  const authorizations = new Set<string | undefined>()
  const server = createServer((request, response) => {
    authorizations.add(request.headers.authorization)
    response.end(body)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const port = String((server.address() as AddressInfo).port)
  const { code } = await runElsewhere({ ...portsOf(open), FLOCKMQ_API_PORT: port, FLOCKMQ_API_TOKEN: 'hush' }, 'status')
  server.close()
  expect([code, [...authorizations]]).toEqual([exitCode, [undefined]])
})
