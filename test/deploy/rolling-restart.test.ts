/** The manual's rolling restart, behind real load balancers, with client libraries that reconnect as they do by default. */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { PAHO, Program, skips } from '../clients/libraries/programs.ts'
import { using } from '../support/fleet.ts'
import { freePorts } from '../support/free-ports.ts'
import { ALLOW_ALL } from '../support/roles.ts'
import { until } from '../support/wait.ts'
import { type Balancer, composeHaproxy, lacks, leastConnNginx, runBalancer, stickyHaproxy } from './balancers.ts'

const DEVICES = 45
const LOGIN = { username: 'device', password: 'secret' }
const RESTART = /^flockmq safe-to-stop .*$/m.exec(readFileSync('docs/operations/monitoring.md', 'utf8'))![0]

const PAHO_DEVICE = `
import sys
import paho.mqtt.client as mqtt

def on_connect(client, _data, _flags, reason, *_):
    print("refused" if reason.is_failure else "connected", reason)
    client.subscribe("ticks", qos=1)

client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id="paho", clean_session=False)
client.username_pw_set("${LOGIN.username}", "${LOGIN.password}")
client.tls_set(sys.argv[2])
client.on_connect = on_connect
client.on_subscribe = lambda *_: print("subscribed")
client.on_message = lambda _client, _data, message: print("tick", message.payload.decode())
client.connect("127.0.0.1", int(sys.argv[1]))
client.loop_forever()
`

async function restartBehind(balancer: Balancer, workers: number, isSticky: boolean): Promise<void> {
  await using(
    async (fleet) => {
      const set = ['mqtt.listeners.tls.proxyProtocol=required']
      const { certificate: ca } = await fleet.addSecured(3, () => ({ set, workers }))
      const { nodes, directory } = fleet
      await fleet.startAll()
      await fleet.ready()
      await fleet.replicated(3)
      await fleet.gatesOpen()
      await nodes[0]!.call('PUT', '/tenants/default/roles/default', ALLOW_ALL)
      await nodes[0]!.call('POST', '/tenants/default/users', { name: LOGIN.username, password: LOGIN.password })
      for (const node of nodes) await until(() => node.call('GET', `/tenants/default/users/${LOGIN.username}`))
      const [port, apiPort] = (await freePorts(2)) as [number, number]
      const config = balancer === 'nginx' ? leastConnNginx(nodes, port) : composeHaproxy(nodes, port, apiPort)
      const pem = join(directory, 'server.pem')
      writeFileSync(pem, `${ca}\n${readFileSync(join(directory, 'init/tls-key.pem'))}`)
      await runBalancer(balancer, directory, isSticky ? stickyHaproxy(config, pem) : config)

      const refusals: string[] = []
      const open = (clientId: string) => {
        const session = { clean: false, properties: { sessionExpiryInterval: 3_600 } }
        const client = connect(`mqtts://127.0.0.1:${port}`, { ...LOGIN, ...session, ca, clientId, protocolVersion: 5 })
        onTestFinished(() => void client.end(true))
        const ticks = new Set<number>()
        client.on('error', () => {})
        client.on('message', (_topic, payload) => ticks.add(Number(payload)))
        client.on('packetreceive', (packet) => {
          if (packet.cmd === 'connack' && packet.reasonCode !== 0) refusals.push(`${clientId}: ${packet.reasonCode}`)
        })
        return { client, ticks }
      }
      const devices = Array.from({ length: DEVICES }, (_, i) => open(`device-${i}`))
      await until(() => devices.every(({ client }) => client.connected))
      await Promise.all(devices.map(({ client }) => client.subscribeAsync('ticks', { qos: 1 })))
      const caFile = join(directory, 'ca.pem')
      writeFileSync(caFile, ca)
      const paho = new Program('env', [`PYTHONPATH=${PAHO}`, 'python3', '-u', '-c', PAHO_DEVICE, `${port}`, caFile])
      onTestFinished(() => void paho.child.kill())
      await paho.line(/^subscribed$/)

      const publisher = open('publisher').client
      let sent = 0
      let isDone = false
      const publishing = (async () => {
        for (; !isDone; await sleep(200)) await publisher.publishAsync('ticks', `${sent++}`, { qos: 1 })
      })()
      for (const [i, node] of nodes.entries()) {
        for (const command of RESTART.split(' && ')) {
          const args = command.split(' ').slice(1)
          if (args[0] === 'stop') {
            // A new client gets in while the drained node is still running.
            const newcomer = open(`newcomer-${i}`).client
            await until(() => newcomer.connected)
          }
          const config = node.args[node.args.indexOf('-c') + 1]!
          const result = await node.run(...args, '-c', config)
          expect(result, result.stderr).toMatchObject({ code: 0 })
        }
        await until(() => node.exitReport !== null)
        expect(await node.kill()).toMatchObject({ code: 0 })
        await node.start()
        await fleet.ready()
      }
      isDone = true
      await publishing

      await until(() => expect(devices.map(({ ticks }) => ticks.size)).toEqual(Array(DEVICES).fill(sent)))
      await until(() => expect(new Set(paho.lines.filter((line) => line.startsWith('tick '))).size).toBe(sent))
      await until(() => devices.every(({ client }) => client.connected))
      expect([...refusals, ...paho.lines.filter((line) => line.startsWith('refused'))]).toEqual([])
    },
    { engine: 'auto' },
  )
}

for (const [balancer, workers, isSticky] of [
  ['haproxy', 1, false],
  ['haproxy', 1, true],
  ['nginx', 2, false],
] as const) {
  test.skipIf(lacks(balancer) || skips('paho-mqtt', join(PAHO, 'paho'), 'PAHO_DIR'))(
    `behind ${isSticky ? 'sticky ' : ''}${balancer}, every client returns by itself, is never refused, and loses no message`,
    () => restartBehind(balancer, workers, isSticky),
  )
}
