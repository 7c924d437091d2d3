import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import type { Logger } from '../../../src/base/logging.ts'
import { loadConfig, planReload } from '../../../src/config/index.ts'
import { withKubernetesZone } from '../../../src/node/kubernetes-zone.ts'
import { mockKubernetes } from '../../deploy/mock-kubernetes.ts'

type Reply = (response: ServerResponse) => void

const labelled =
  (labels?: object): Reply =>
  (response) =>
    response.end(JSON.stringify({ metadata: { labels } }))
const status =
  (code: number): Reply =>
  (response) =>
    response.writeHead(code).end()

/** A pod whose API server gives `replies` in turn, and then repeats the last. */
async function pod(...replies: Reply[]) {
  const server = await mockKubernetes((_, response) => (replies.length > 1 ? replies.shift()! : replies[0]!)(response))
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-zone-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  writeFileSync(join(directory, 'ca.crt'), server.ca)
  writeFileSync(join(directory, 'token'), server.token)
  const start = async (more: Record<string, string> = {}) => {
    const environment = {
      K8S_ZONE_LABEL: 'rack',
      K8S_POD_ZONE: '',
      K8S_NODE_NAME: 'm1',
      K8S_CREDENTIALS: directory,
      KUBERNETES_SERVICE_HOST: '127.0.0.1',
      KUBERNETES_SERVICE_PORT: String(server.port),
      ...more,
    }
    const machine = { hostName: 'host', memoryBytes: 2 ** 32, cores: 2 }
    const load = () => loadConfig({ file: null, settings: [], environment, machine })
    const lines: string[] = []
    const at = (level: string) => (fields: object, text: string) =>
      lines.push(`${level} ${text} ${JSON.stringify(fields)}`)
    const log = { info: at('INFO'), warn: at('WARN') } as unknown as Logger
    const source = await withKubernetesZone({ initial: load(), load }, environment, directory, log)
    expect(lines.join()).not.toContain(server.token)
    return { source, zone: source.initial.config.node.zone, log: lines.join('\n') }
  }
  return { start, directory, requested: server.requested }
}

test('the zone is the label of the machine, and a reload keeps it', async () => {
  const { start, requested } = await pod(labelled({ rack: 'r1', other: 'x' }))
  const { zone, source, log } = await start()
  expect([zone, requested]).toEqual(['r1', ['m1']])
  expect(log).toMatch(/^INFO Read the zone from Kubernetes .*"from":"machine"/)
  expect(planReload(source.initial, source.load())).toMatchObject({ restartRequired: [], problems: [] })
})

test.each([
  [{ K8S_POD_ZONE: 'of-pod' }, 'of-pod'],
  [{ K8S_POD_ZONE: 'of-pod', FLOCKMQ_NODE_ZONE: 'mine' }, 'mine'],
  [{ FLOCKMQ_NODE_ZONE: 'mine' }, 'mine'],
  [{ K8S_ZONE_LABEL: '' }, null],
])('with %j the zone is %s, without a request', async (environment, expected) => {
  const { start, requested } = await pod(labelled({ rack: 'r1' }))
  expect([(await start(environment)).zone, requested]).toEqual([expected, []])
})

test.each<[string, Reply, string, number]>([
  ['forbids it', status(403), 'may not get nodes', 1],
  ['does not know the machine', status(404), 'status 404', 1],
  ['keeps failing', status(503), 'status 503', 3],
  ['sends no JSON', (response) => response.end('<html>'), 'not a Kubernetes node', 1],
  ['sends too much', (response) => response.end(' '.repeat(3 * 2 ** 20)), 'larger than', 1],
  ['has a label that is no zone', labelled({ rack: 'a b' }), 'not a valid zone', 1],
])('if the API server %s, the node warns and has no zone', async (_, reply, problem, requests) => {
  const { start, requested } = await pod(reply)
  const { zone, log } = await start()
  expect([zone, requested.length]).toEqual([null, requests])
  expect(log).toMatch(new RegExp(`^WARN Cannot read the zone from Kubernetes: starting without a zone .*${problem}`))
})

test('a request that is cut off or never answered is repeated', async () => {
  const { start } = await pod(
    (response) => response.write('{"meta'),
    (response) => response.destroy(),
    labelled({ rack: 'r1' }),
  )
  expect((await start()).zone).toBe('r1')
})

test('the token is not sent to a server of another CA', async () => {
  const [own, other] = [await pod(status(200)), await pod(status(200))]
  const { zone, log } = await own.start({ K8S_CREDENTIALS: other.directory })
  expect([zone, own.requested]).toEqual([null, []])
  expect(log).toMatch(/^WARN .*certificate/)
})

test('a failure keeps the previous zone, but a removed label does not', async () => {
  const { start } = await pod(labelled({ rack: 'r1' }), status(403), labelled(), status(403))
  expect((await start()).zone).toBe('r1')
  expect(await start()).toMatchObject({ zone: 'r1', log: expect.stringContaining('the zone of the previous start') })
  expect(await start()).toMatchObject({ zone: null, log: expect.stringMatching(/^INFO .* has no zone label/) })
  expect((await start()).zone).toBe(null)
})
