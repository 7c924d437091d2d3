/** Follows docs/repair/disaster-recovery.md on one host, whose configuration has a users file and names no data directory. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { removeWritten, textOf, writtenAs } from './examples.ts'
import { connect, expectOrders, order, stepsOf, subscribeDevice, usersFile, withBackupOf } from './runbook.ts'
import { SystemdHost } from './systemd-host.ts'

afterAll(removeWritten)

test.skipIf(process.platform !== 'linux')('the runbook leads from a total loss to served devices', async () => {
  const [host] = await SystemdHost.open('alpha')
  const follow = (step: string) => host.follow(step)
  await follow(stepsOf('Install the service')[1]!)
  const plugins = { auth: 'file', authFile: { path: join(host.root, 'etc/flockmq/users.yml') } }
  host.write('/etc/flockmq/flockmq.yml', JSON.stringify({ plugins }))
  host.write('/etc/flockmq/users.yml', await usersFile())
  host.write('/etc/flockmq/secrets.env', 'FLOCKMQ_API_TOKEN=admin-1b9d6bcd0bb5a1\n')
  host.useOwnPorts()
  const url = `mqtt://127.0.0.1:${host.ports['mqtt.listeners.tcp']}`

  await follow('systemctl start flockmq')
  await subscribeDevice(url)
  await order(url, 'first')
  const [discard, start, list, restore] = stepsOf('Restore with systemd') as [string, string, string, string]
  const [environment, wait] = [list.split('\n').slice(0, 2).join('\n'), list.split('\n')[2]]
  await follow(`${environment}\n${wait}`)
  const [, lost] = /^cluster +(\S+)$/m.exec(await follow(stepsOf('Schedule with systemd')[0]!))!

  await follow(discard)
  await follow(start)
  await follow(`${environment}\n${wait}`)
  await expect(connect(url)).rejects.toThrow(/Server (unavailable|busy)/)
  // The timer fires before the restore.
  await follow('systemctl start flockmq-backup || true')
  await follow(`${environment}\n${withBackupOf(lost!, await follow(list), restore)}`)
  await order(url, 'second')

  expect(await follow(stepsOf('Repair with systemd')[0]!)).toMatch(/^no damage$.*already the only voter/ms)
  await expectOrders(url, ['first', 'second'])
})

test.skipIf(spawnSync('systemd-analyze', ['--version']).status !== 0)(
  'systemd-analyze accepts the backup units, and rates the service as hardened (skipped without systemd)',
  () => {
    const analyze = (...args: string[]) => spawnSync('systemd-analyze', args, { encoding: 'utf8' })
    const [service, timer] = ['flockmq-backup.service', 'flockmq-backup.timer'].map((name) =>
      writtenAs(name, textOf(`systemd/${name}`).replace('/usr/bin/node', process.execPath)),
    ) as [string, string]
    const { status, stderr } = analyze('verify', service, timer)
    expect(stderr.split('\n').filter((line) => line.includes('flockmq'))).toEqual([])
    expect(status).toBe(0)
    expect(analyze('security', '--offline=true', '--threshold=15', service).status).toBe(0)
  },
)
