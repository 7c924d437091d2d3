/** Follows the manual's systemd recipe under the real systemd. The tests are the steps of one scenario. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { shellQuote } from '../../../src/base/text/shell-quote.ts'
import { until } from '../../support/wait.ts'
import { expectAcceptance } from '../acceptance.ts'
import { Guest } from './guest.ts'
import {
  commandsOf,
  endpointOf,
  expectLimitedNode,
  LOWERED_MIB,
  LOWERED_WARNING,
  MEMORY_MIB,
  TLS_PORT,
} from './recipe.ts'
import { GUEST_MS_MAX, onHost, skipsGuest } from './tools.ts'

const SOURCES = ['package.json', 'package-lock.json', 'tsconfig.json', 'src', 'proto', 'conf', 'deploy']
const UNTIL_READY = 'until flockmq status; do sleep 2; done'

describe.skipIf(skipsGuest())('the systemd units', { timeout: GUEST_MS_MAX }, () => {
  let guest: Guest
  const shell = (script: string) => guest.shell(`export FLOCKMQ_CONFIG=/etc/flockmq/flockmq.yml\n${script}`)
  const follow = (page: string, heading: string) => guest.shell(commandsOf(page, heading).join(''))
  const property = (name: string) => shell(`systemctl show flockmq --value -p ${name}`)
  const backups = async () => (await shell('ls /var/backups/flockmq/*.backup')).split('\n')

  beforeAll(async () => {
    guest = new Guest()
    // The guest cannot reach npm's registry, so the host runs the first line.
    const [build, ...install] = commandsOf('operations/deployment', 'Install the service').join('').split('\n')
    const source = join(guest.files, 'flockmq')
    for (const name of SOURCES) cpSync(name, join(source, name), { recursive: true })
    await onHost('sh', '-c', build!.replace('/opt/flockmq', shellQuote(source)))
    await guest.boot([TLS_PORT])
    await guest.shell(['mount --mkdir --bind /mnt/flockmq /opt/flockmq', ...install].join('\n'))
    await guest.shell(`systemctl set-property flockmq MemoryMax=${MEMORY_MIB}M`)
  }, GUEST_MS_MAX)

  afterEach(async ({ task }) => {
    if (task.result?.state === 'fail') console.error(await shell("journalctl -n 100 -u 'flockmq*'"))
  })

  afterAll(() => guest.end())

  test('a new broker passes the acceptance test', async () => {
    await follow('operations/deployment', 'Create a new broker')
    await follow('operations/deployment', 'Start the service')
    const endpoint = await endpointOf(guest, '/etc/flockmq/tls-ca.pem')
    await expectAcceptance({
      flockmq: (args) => shell(`flockmq ${args.map(shellQuote).join(' ')}`),
      endpoint: () => endpoint,
      async killNode() {
        await shell(`kill -9 ${await property('MainPID')}\n${UNTIL_READY}`)
        expect(await property('NRestarts')).toBe('1')
      },
      backUp: async () => void (await follow('operations/backup', 'Schedule with systemd')),
      async wipeAndRestore() {
        const steps = commandsOf('repair/disaster-recovery', 'Restore with systemd').join('')
        await guest.shell(steps.replace(/^BACKUP=.*/m, `BACKUP=${(await backups())[0]}`))
      },
    })
  })

  test('the node sees MemoryMax from inside its sandbox', async () => {
    await expectLimitedNode(guest, await property('MainPID'))
    await shell(`systemctl set-property flockmq MemoryMax=${LOWERED_MIB}M`)
    expect(await shell('flockmq doctor || true')).toContain(LOWERED_WARNING)
  })

  test('the timer starts a backup that was missed while the host was down', async () => {
    const before = await backups()
    await shell(`
      systemctl stop flockmq-backup.timer
      touch -d yesterday /var/lib/systemd/timers/stamp-flockmq-backup.timer
      sed -i /^RandomizedDelaySec/d /etc/systemd/system/flockmq-backup.timer
      systemctl daemon-reload
      systemctl start flockmq-backup.timer`)
    const added = await until('a backup appears', async () => (await backups()).find((path) => !before.includes(path)))
    await shell(`flockmq backup verify ${added}`)
  })

  test('a reload keeps the process, and a stop ends it cleanly', async () => {
    const pid = await property('MainPID')
    // The reload applies the lowered memory limit.
    await shell('systemctl reload flockmq')
    await until(async () =>
      expect(await shell(`journalctl -o cat _PID=${pid}`)).toContain('Reloaded the configuration'),
    )
    expect(await property('MainPID')).toBe(pid)
    await shell('systemctl stop flockmq')
    expect(await property('Result')).toBe('success')
    // The unit ignores a failure of `flockmq stop`, so the result does not show one.
    expect(await property('ExecStop')).toContain('code=exited ; status=0')
    expect(await shell("journalctl -u 'flockmq*'")).not.toMatch(/EPERM|EACCES|EROFS/)
  })

  test('an invalid configuration is not restarted', async () => {
    await shell('echo "unknown: 1" >> $FLOCKMQ_CONFIG; systemctl start flockmq')
    await until(async () => expect(await property('ActiveState')).toBe('failed'))
    expect(await property('ExecMainStatus')).toBe('2')
    expect(await property('NRestarts')).toBe('0')
  })

  test("a broker from an ordinary user's home directory keeps its users", async () => {
    await guest.shell(`
      rm -r /etc/flockmq/* /var/lib/flockmq
      useradd --create-home reader
      runuser -l reader -c 'set -e; mkdir flockmq-tutorial; cd flockmq-tutorial
        flockmq init --tls
        flockmq start -c flockmq.yml --daemon
        flockmq users add sensor-1 --generate -c flockmq.yml'
      cd ~reader/flockmq-tutorial
      ${commandsOf('operations/deployment', "Keep the tutorial's broker").join('')}`)
    await follow('operations/deployment', 'Start the service')
    expect(await shell('flockmq users')).toContain('sensor-1')
  })
})
