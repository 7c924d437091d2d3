import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { natsUsers } from '../../../bench/harness/brokers/nats.ts'
import { builtMain } from '../../support/build.ts'

test("NATS gets each device's login and rules, and an unrestricted back end", () => {
  const devices = [{ clientId: 'd1', username: 'one', password: 'secret' }]
  expect(natsUsers({ devices, backEnd: { username: 'back-end', password: Buffer.from('other') } })).toEqual([
    {
      user: 'one',
      password: 'secret',
      permissions: { publish: ['status.d1', 'data.d1'], subscribe: ['cmd.d1.>', 'cmd.d1', '$MQTT.sub.>'] },
    },
    { user: 'back-end', password: 'other' },
  ])
})

test('both loads run on three secured nodes, and lose nothing', { tags: 'long' }, async () => {
  await builtMain()
  const options = '--brokers flockmq --devices 10 --rate 50 --arrival 1 --warmup 1 --seconds 2'
  const args = ['bench/main.ts', 'secured', ...options.split(' ')]
  const { stdout } = await promisify(execFile)(process.execPath, args)
  expect(stdout).toMatch(/^messages per second +[1-9]/m)
  expect(stdout).toMatch(/^acknowledged per second +[1-9]/m)
  expect(stdout.match(/^lost +0$/gm)).toHaveLength(2)
})
