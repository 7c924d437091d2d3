/** paho-mqtt ends a connection whose ping gets no response, and that loses the messages that the broker has not read. */
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import { readThrough, startCluster, subscriber, upTo } from '../delivery/clients.ts'
import { PAHO, Program, skips } from './programs.ts'

const READINGS = 2_000

/** Sends the readings on its first connection, and then "end" on each connection. */
const SENSOR = `
import sys
import paho.mqtt.client as mqtt

readings = [str(i).ljust(100) for i in range(${READINGS})]

def on_connect(client, *_):
    print("connected")
    while readings:
        client.publish("readings", readings.pop(0))
    client.publish("readings", "end")

client = mqtt.Client(client_id="sensor")
client.on_connect = on_connect
client.connect("127.0.0.1", int(sys.argv[1]), keepalive=5)
client.loop_forever()
`

test.skipIf(skips('paho-mqtt', join(PAHO, 'paho'), 'PAHO_DIR'))(
  'paho-mqtt keeps its connection and loses nothing while a quota delays its readings for several keep-alives',
  { tags: 'long' },
  () =>
    using(async (fleet) => {
      await startCluster(fleet, 1)
      const node = fleet.nodes[0]!
      await node.call('PUT', '/tenants/default/settings', { settings: { inboundMessagesPerSecondMax: 100 } })
      const backEnd = await subscriber(node, 'back-end', 'readings')
      const sensor = new Program('env', [`PYTHONPATH=${PAHO}`, 'python3', '-u', '-c', SENSOR, `${node.mqttPort}`])
      onTestFinished(() => void sensor.child.kill())
      await sensor.line(/^connected$/)

      const readings = (await readThrough(backEnd, 'end')).slice(0, -1).map(Number)
      expect(readings.length).toBe(READINGS)
      expect(readings).toEqual(upTo(READINGS))
      expect(sensor.lines.filter((line) => line === 'connected')).toHaveLength(1)
    }),
)
