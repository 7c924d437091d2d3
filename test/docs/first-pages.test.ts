/** Runs the worked examples of the README, and of the pages on clustering, deployment and load testing. */
import { copyFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { ANY_PORTS } from '../modules/cli/run-cli.ts'
import { Network } from '../support/network.ts'
import { Terminal } from './run-page.ts'

const LONG = { tags: ['long'], timeout: 600_000 }
const TLS_PORT = { FLOCKMQ_MQTT_LISTENERS_TLS_PORT: 8883 }

/** Returns the text under each heading, up to the next heading of any level. */
function sectionsOf(page: string, ...headings: string[]): string {
  const sections = readFileSync(`docs/${page}.md`, 'utf8').split(/^#+ /m)
  const found = headings.map((heading) => sections.find((text) => text.startsWith(`${heading}\n`)))
  expect(found).not.toContain(undefined)
  return found.join('')
}

test(
  'the README sends a message, grows a cluster from one seed, load-tests it, and survives a silent node',
  LONG,
  async () => {
    const terminal = await Terminal.open()
    onTestFinished(async () => {
      await terminal.run('for node in n?; do kill -9 $(head -n 1 $node/flockmq.pid) || true; done')
    })
    // The home directory stands in for a checkout in which `npm ci` has run.
    copyFileSync('package.json', join(terminal.home, 'package.json'))
    await terminal.run('mkdir build; ln -s "$(command -v flockmq)" build/flockmq')
    const page = readFileSync('README.md', 'utf8')
      .replace(
        /^npm ci && (npm start)$/m,
        '$1 > start.log 2>&1 &\nuntil grep -q ^ready start.log; do kill -0 $!; sleep 1; done',
      )
      // Other tests may be using the fixed ports of an instance.
      .replaceAll(/--instance \d(?= --seed)/g, `$& ${ANY_PORTS.join(' ')}`)
      // The reader waits or repeats a command at these three places.
      .replace(/^build\/flockmq status$/m, "until $& | grep 'tolerates  1 node failure'; do sleep 1; done")
      .replace(/(?<=--retain\n)build\/flockmq members$/m, "until $& | grep 'n3.*dead'; do sleep 1; done")
      .replace(/^build\/flockmq sub --data n3 .*/m, 'until $&; do sleep 1; done')
    const output = await terminal.runPage(page)
    expect(output).toMatch(/^ +tolerates {2}1 node failure[\s\S]*^n4 .* alive /m)
    expect(output).toMatch(/^back end +[1-9][\d,]* received, 0 lost/m)
    expect(output).toMatch(/^n3 .* dead [\s\S]*^sent while n3 was cut off$/m)
    expect(output.match(/^stopped \d+$/gm)).toHaveLength(3)
  },
)

test('the clustering page starts and stops an instance', LONG, async () => {
  const terminal = await Terminal.open()
  onTestFinished(async () => void (await terminal.run('flockmq stop --data n2 || true')))
  await terminal.run('flockmq start --daemon')
  const section = sectionsOf('operations/clustering', 'Start single nodes without a configuration')
  const output = await terminal.runPage(
    section
      .replace(/--instance \d(?= --seed)/, `$& ${ANY_PORTS.join(' ')}`)
      .replace(/^flockmq status .*/m, 'until $&; do sleep 1; done'),
  )
  expect(output).toContain('2 members')
})

test('the deployment page connects a device', LONG, async () => {
  const terminal = await Terminal.open({ ports: TLS_PORT, env: { FLOCKMQ_CONFIG: 'flockmq.yml' } })
  await terminal.run('flockmq init; flockmq start --daemon')
  await terminal.runPage(sectionsOf('operations/deployment', 'Connect a device').replaceAll('/etc/flockmq/', ''))
})

test.skipIf(Network.unavailableReason())(
  'the clustering page survives a crash, and replaces a node',
  LONG,
  async () => {
    const network = Network.open(1)
    onTestFinished(() => network.end())
    network.nameHosts(['alpha'])
    const terminal = await Terminal.open({ prefix: network.prefix(0) })
    onTestFinished(async () => {
      await terminal.run('for data in flockmq-*/data; do flockmq stop --data $data || true; done')
    })
    await terminal.runPage(
      sectionsOf('operations/clustering', 'Start three nodes', 'Crash a node', 'Add a node', 'Remove a node'),
    )
    // The page says that `stop` fails for the removed node.
    await terminal.runPage(sectionsOf('operations/clustering', 'Stop the nodes').replace('```sh\n', '$&set +e\n'))
    await terminal.run('flockmq status --data data', 3)
  },
)

test('the load-testing page finds a capacity, and its fleet loses nothing in a crash', LONG, async () => {
  const commands = sectionsOf('operations/load-testing', 'Find the capacity', 'A fleet of devices')
    // The page's figures depend on the machine, so the test shortens the search and checks the output itself.
    .replaceAll(/^```text\n[\s\S]*?^```$/gm, '')
    .replace('--target-ms 100', '--target-ms 60000 --rate 20 --max-rate 40')
    .replace('sleep 20;', "flockmq sub --api -t 'bench/+/data/#' --count 500 > /dev/null;")
  const output = await (await Terminal.open()).runPage(commands)
  expect(output).toMatch(/^held +\d+ messages\/s/m)
  expect(output).toMatch(/^outage .* all online again/m)
  expect(output).toMatch(/^back end .* received, 0 lost/m)
})

test('the load-testing page runs a secured fleet', LONG, async () => {
  const terminal = await Terminal.open({ ports: TLS_PORT })
  const output = await terminal.runPage(
    sectionsOf('operations/load-testing', 'A secured fleet').replaceAll(' 1000 ', ' 20 '),
  )
  expect(output).toMatch(/^at the end +20 of 20 online$/m)
})
