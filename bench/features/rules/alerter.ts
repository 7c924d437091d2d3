/** The service that a user would write in place of the rule `hot`. Its argument is the broker's URL. */
import type { Socket } from 'node:net'
import { connectAsync } from 'mqtt'

const client = await connectAsync(process.argv[2]!, { clientId: 'alerter', reconnectPeriod: 0 })
// Without this, Nagle's algorithm would delay single alerts by 40 ms.
;(client.stream as Socket).setNoDelay()
client.on('message', (topic, payload) => {
  const { temp } = JSON.parse(payload.toString()) as { temp: number }
  if (temp <= 30) return
  client.publish(`alerts/${topic.split('/')[2]}`, JSON.stringify({ celsius: temp, at: Date.now() }), { qos: 1 })
})
await client.subscribeAsync('site/+/+/state', { qos: 1 })
process.send!('subscribed')
