/** Follows the tutorial from one node to three, in network namespaces with Debian's /etc/hosts. */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { shellQuote } from '../../src/base/text/shell-quote.ts'
import { findHolder } from '../../src/data-dir/lock.ts'
import { Network } from '../support/network.ts'
import { Terminal } from './run-page.ts'

const HOSTS = ['alpha', 'beta', 'gamma']
/** The page allows time for the load to begin. The test waits for its messages instead. */
const PAGE = readFileSync('docs/start/tutorial.md', 'utf8').replace(
  'sleep 15;',
  "flockmq sub --api -t 'bench/+/data/#' --count 500 > /dev/null;",
)

/** Returns scripts that stand in for `ssh HOST COMMAND` and `scp FILE HOST:`. */
function remoteCommands(network: Network, homes: string): Record<string, string> {
  const logins = HOSTS.map((host, i) => `${host}) set -- ${network.prefix(i).map(shellQuote).join(' ')} sh -c "$*";;`)
  return {
    ssh: `host=$1; shift; cd "${homes}/$host"
      case $host in ${logins.join(' ')} esac
      exec env -i HOME="$PWD" PATH="$PATH" "$@"`,
    scp: `cp "$1" "${homes}/\${2%:}/"`,
  }
}

test.skipIf(Network.unavailableReason() !== null).each([
  ['three-hosts', 'bash'],
  ['one-host', 'zsh'],
])(
  'the tutorial grows to three nodes, and loses nothing with one of them (%s, %s)',
  async (layout, shell) => {
    const network = Network.open(HOSTS.length)
    const homes = mkdtempSync(join(tmpdir(), 'flockmq-homes-'))
    onTestFinished(() => {
      network.end()
      rmSync(homes, { recursive: true, force: true })
    })
    network.nameHosts(HOSTS)
    for (const host of HOSTS) mkdirSync(join(homes, host))
    const terminal = await Terminal.open({ shell, prefix: network.prefix(0), commands: remoteCommands(network, homes) })
    onTestFinished(() => {
      for (const host of HOSTS.slice(1)) {
        const parent = layout === 'one-host' ? join(terminal.home, 'flockmq-tutorial') : join(homes, host)
        const holder = findHolder(join(parent, `flockmq-${host}`, 'data'))
        if (holder !== null) process.kill(holder.pid, 'SIGKILL')
      }
    })
    const steps = PAGE.replaceAll(/ (three-hosts|one-host)$/gm, (_all, mode) =>
      mode === layout ? '' : ' not-run',
    ).split(/^## /m)
    const follow = (title: string) => terminal.runPage(steps.find((step) => step.split('\n')[0]!.includes(title))!)

    for (const title of ['Start', 'password', 'Record']) await follow(title)
    expect(await follow('three nodes')).not.toContain('flockmq: warning')
    if (layout === 'three-hosts') {
      const { details } = JSON.parse((await terminal.run('flockmq status --json')).stdout)
      expect(details.encryption.links).toMatchObject([{ protection: 'secret' }, { protection: 'secret' }])
      const publish = '--ca tls-ca.pem -u app --password-file app.password -q 1 -t a -m b'
      await terminal.run(`flockmq pub --url mqtts://${network.address(1)}:8883 ${publish}`)
      const restart = 'flockmq stop -c flockmq-beta/flockmq.yml && flockmq start --join beta.invite --daemon'
      expect((await terminal.run(`ssh beta '${restart}'`)).stderr).toBe('')
      await terminal.run("until flockmq status | grep 'tolerates  1'; do sleep 1; done")
    }
    const access =
      '--url mqtts://127.0.0.1:8883 --url $BETA --url $GAMMA --ca tls-ca.pem -u app --password-file app.password'
    const bench = (args: string) => terminal.runPage(`\`\`\`sh\nflockmq bench ${args} ${access}\n\`\`\`\n`)
    // The search is kept short, and its target does not depend on the machine's speed.
    const capacity = await bench('capacity -n 100 --target-ms 60000 --rate 20 --max-rate 40 --report capacity.html')
    expect(capacity).toMatch(/^held .* messages\/s, or .* per device$[\s\S]*^limit /m)
    expect(capacity).not.toMatch(/never arrived|rejected|not acknowledged|duplicated/)
    expect(await bench('persistent-online --rate 1000')).toContain(
      'sent, 0 lost, 0 duplicated, 0 out of order, 0 rejected',
    )
    expect(await follow('Kill')).toMatch(/^ *went offline +[1-9]\d* disconnected/m)
    expect((await terminal.run('flockmq streams read telemetry --fields temp --csv')).stdout).toContain('sensor-1')
    await follow('Remove the added nodes')
    expect(HOSTS.flatMap((host) => readdirSync(join(homes, host)))).toEqual([])
  },
  600_000,
)
