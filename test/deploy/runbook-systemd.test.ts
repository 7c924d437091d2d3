/** Follows docs/disaster-recovery.md on one host. A script stands in for systemctl, and runs the units' own commands. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { afterAll, expect, onTestFailed, onTestFinished, test } from 'vitest'
import { flockmqOnPath, spawnShell } from '../cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { removeWritten, textOf, writtenAs } from './examples.ts'
import { connect, expectOrders, order, stepsOf, subscribeDevice, usersFile, withBackupOf } from './runbook.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-systemd-'))

afterAll(() => {
  removeWritten()
  rmSync(root, { recursive: true, force: true, maxRetries: 5 })
})

/** Moves the host's paths into the test's directory, and drops the change of user. */
function local(text: string): string {
  return text
    .replaceAll(/(\/usr\/bin\/node |^|(?<=; ))\/opt\/flockmq\/build\/main\.js/g, 'flockmq')
    .replaceAll(/-o flockmq -g flockmq |runuser -u flockmq -- /g, '')
    .replaceAll(/(?<=[ =])\/(?=etc\/|var\/)/g, `${root}/`)
    .replaceAll('/opt/flockmq', resolve('.'))
}

/** Returns the shell commands that run a setting of a unit with its environment. */
function commandOf(unit: string, setting: string): string {
  const read = (name: string) => new RegExp(`^${name}=-?(.*)$`, 'm').exec(textOf(`systemd/${unit}`))![1]
  return local(`set -a; ${read('Environment')}; . ${read('EnvironmentFile')}; set +a; ${read(setting)}`)
}

test.skipIf(process.platform !== 'linux')('the runbook leads from a total loss to served devices', async () => {
  const path = await flockmqOnPath(root)
  const systemctl = `#!/bin/sh
case "$*" in
  'start flockmq') ${commandOf('flockmq.service', 'ExecStart')} >> ${root}/journal 2>&1 < /dev/null & ;;
  'stop flockmq') ${commandOf('flockmq.service', 'ExecStop')} ;;
  'start flockmq-backup') ${commandOf('flockmq-backup.service', 'ExecStart')} ;;
  'enable --now flockmq-backup.timer') test -f ${root}/etc/systemd/system/flockmq-backup.timer ;;
  daemon-reload) ;;
  *) exit 1 ;;
esac
`
  writeFileSync(join(root, 'bin/systemctl'), systemctl, { mode: 0o755 })
  const [tcp, ws, api, cluster, rpc] = (await freePorts(5)).map((port) => ({ host: '127.0.0.1', port }))
  const plugins = { auth: 'file', authFile: { path: join(root, 'etc/flockmq/users.yml') } }
  for (const directory of ['etc/flockmq', 'etc/systemd/system']) mkdirSync(join(root, directory), { recursive: true })
  writeFileSync(plugins.authFile.path, await usersFile())
  const config = { cluster, rpc: { port: rpc!.port }, api, plugins, mqtt: { listeners: { tcp, ws } } }
  writeFileSync(join(root, 'etc/flockmq/flockmq.yml'), JSON.stringify(config))
  writeFileSync(join(root, 'etc/flockmq/secrets.env'), 'FLOCKMQ_API_TOKEN=admin-1b9d6bcd0bb5a1\n')
  const follow = async (step: string) => {
    const { code, stdout, stderr } = await spawnShell(`set -e\n${local(step)}`, { PATH: path }).finished
    expect(code, `${step}\n${stdout}${stderr}`).toBe(0)
    return stdout
  }
  let journal = ''
  onTestFailed(() => void process.stderr.write(journal))
  onTestFinished(async () => {
    await spawnShell('systemctl stop flockmq', { PATH: path }).finished
    journal = readFileSync(join(root, 'journal'), 'utf8')
  })
  const url = `mqtt://127.0.0.1:${tcp!.port}`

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
