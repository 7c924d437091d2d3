import { appendFileSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'mqtt'
import { describe, expect, onTestFinished, test } from 'vitest'
import { runCli } from '../../modules/cli/run-cli.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const DEFINITIONS = `
streams:
  history: { filters: ["history/#"] }
groups:
  workers: { filter: "jobs/#" }
connectors:
  hook: { type: http, url: "http://127.0.0.1:9/", out: [{ filter: "alarms/#" }] }
`

const healthOf = async (node: NodeProcess) => await (await node.fetch('GET', '/readyz')).text()
const clusterOf = async (node: NodeProcess) => (await node.members()).cluster.id

/** Starts three nodes with the file of `init --tls`. Only the first has no seed. */
async function form(fleet: Fleet, network: Network) {
  const directory = join(fleet.directory, 'init')
  const names = [0, 1, 2].flatMap((i) => ['--tls-name', network.address(i)])
  const { files, user, password } = JSON.parse((await runCli(['init', directory, '--tls', ...names, '--json'])).stdout)
  const file = (files as string[]).find((each) => each.endsWith('.yml'))!
  appendFileSync(file, DEFINITIONS)
  const read = (name: string) => readFileSync(join(directory, name), 'utf8').trim()
  const access = { token: read('api-token'), certificate: read('tls-cert.pem') }
  const founder = fleet.add(['-c', file], access)
  await founder.reservePorts()
  const [member] = [1, 2].map(() => fleet.add(['-c', file, '--seed', founder.address], access)) as [NodeProcess]
  await fleet.startAll()
  const id = await clusterOf(founder)
  const whole = async () => {
    await fleet.waitUntilFormed()
    await until(async () => {
      const { members } = await member.members()
      expect(members.filter(({ state }) => state !== 'left').map(({ name }) => name)).toEqual(['n1', 'n2', 'n3'])
    })
    await fleet.replicated(3)
    await until(async () => expect(await member.metric('flockmq_cluster_tolerated_node_failures')).toBe(1))
    for (const node of fleet.nodes)
      await until(async () => expect(JSON.parse(await healthOf(node)).reasons).toEqual([]))
    expect(await clusterOf(founder)).toBe(id)
  }
  await whole()
  const device = (node: NodeProcess) => {
    const login = { username: user, password, ca: access.certificate }
    const client = connect(node.mqttUrl, {
      protocolVersion: 5,
      reconnectPeriod: 200,
      reconnectOnConnackError: true,
      ...login,
    })
    onTestFinished(() => void client.end(true))
    return client.on('error', () => {})
  }
  const loseDisk = async () => {
    await founder.kill()
    rmSync(founder.data, { recursive: true })
  }
  const startCutOff = async () => {
    for (const index of [1, 2]) network.cut(index, 0)
    await founder.start()
    await founder.ready()
    expect(await clusterOf(founder)).not.toBe(id)
  }
  /** Checks that a message that the founder acknowledges reaches another node. */
  const delivers = async (publisher = device(founder)) => {
    const subscriber = device(member)
    const topics: string[] = []
    await subscriber.on('message', (topic) => topics.push(topic)).subscribeAsync('history/x', { qos: 1 })
    await until(() => publisher.publishAsync('history/x', '1', { qos: 1 }).then(() => true))
    await until(() => topics.length > 0)
  }
  return { founder, member, network, fleet, whole, device, loseDisk, startCutOff, delivers }
}

async function withCluster(run: (cluster: Awaited<ReturnType<typeof form>>) => Promise<void>): Promise<void> {
  const network = Network.open(3)
  onTestFinished(() => network.end())
  await using(async (fleet) => run(await form(fleet, network)), { network, engine: 'auto' })
}

describe.skipIf(Network.unavailableReason() !== null)('a founder that has lost its disk', () => {
  test('refuses clients if it has stored data while cut off, and rejoins with an empty directory', () =>
    withCluster(async ({ founder, member, network, fleet, whole, device, loseDisk, startCutOff, delivers }) => {
      await loseDisk()
      founder.options.workers = 2
      await startCutOff()
      const clients = [device(founder), device(founder), device(founder)]
      for (const client of clients) await client.publishAsync('kept', '1', { qos: 1, retain: true })
      network.join()
      await until(() => clients.every(({ connected }) => !connected))
      await until(async () =>
        expect(await healthOf(member)).toContain(`Node n1 at ${founder.address} runs a second cluster`),
      )
      await member.ready()

      for (const index of [1, 2]) network.cut(index, 0)
      await founder.kill()
      await founder.start()
      expect((await founder.fetch('GET', '/readyz')).status).toBe(503)
      expect(await healthOf(founder)).toContain('founded a second one')
      expect(
        await new Promise((resolve) => device(founder).once('error', resolve).once('connect', resolve)),
      ).toMatchObject({ code: 0x88 })
      await until(async () => expect(await founder.metric('flockmq_retain_topics')).toBe(1))
      expect(await founder.run('backup', join(fleet.directory, 'saved'), ...founder.args)).toMatchObject({ code: 0 })

      await loseDisk()
      network.join()
      founder.options.workers = 1
      await founder.start()
      await delivers(clients[0])
      expect(founder.output).not.toContain('Founded cluster')
      await whole()
    }))

  test('rejoins by itself if it has only had connections while cut off', () =>
    withCluster(async ({ founder, network, whole, device, loseDisk, startCutOff, delivers }) => {
      await loseDisk()
      await startCutOff()
      const client = device(founder)
      await client.subscribeAsync('commands')
      network.join()
      await whole()
      await delivers(client)
    }))

  test('rejoins with --seed after it has founded a cluster with only its configuration', () =>
    withCluster(async ({ founder, member, network, whole, loseDisk, startCutOff, delivers }) => {
      await loseDisk()
      await startCutOff()
      await founder.stop()
      network.join()
      founder.args = [...founder.args, '--seed', member.address]
      await founder.start()
      await whole()
      await delivers()
    }))
})
