/** Runs the worked examples of the README, and of the pages on installation, concepts, clustering, deployment and load testing. */
import { readFileSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { Network } from '../support/network.ts'
import { blocksOf, runPage, Terminal } from './run-page.ts'

const LONG = { tags: ['long'], timeout: 600_000 }
const TLS_PORT = { FLOCKMQ_MQTT_LISTENERS_TLS_PORT: 8883 }

/** Returns the text under each heading, up to the next heading of any level. */
function sectionsOf(page: string, ...headings: string[]): string {
  const sections = readFileSync(`docs/${page}.md`, 'utf8').split(/^#+ /m)
  const found = headings.map((heading) => sections.find((text) => text.startsWith(`${heading}\n`)))
  expect(found).not.toContain(undefined)
  return found.join('')
}

test('the README starts nodes from one seed, adds one, load-tests them, and survives a silent node', LONG, async () => {
  const terminal = await Terminal.open({ shell: 'bash' })
  onTestFinished(async () => {
    await terminal.run('for node in n?; do kill -9 $(head -n 1 $node/flockmq.pid) || true; done')
  })
  // The first block installs the command. The others run in one shell, because they share a function.
  const [, ...blocks] = blocksOf(terminal.withPorts(readFileSync('README.md', 'utf8')))
  const { stdout } = await terminal.run(blocks.map(({ content }) => content).join(''))
  expect(stdout).toMatch(/^n4 .* alive /m)
  expect(stdout).toMatch(/^back end +[1-9][\d,]* received, 0 lost/m)
  expect(stdout).toMatch(/^n3 .* dead [\s\S]*^good morning$/m)
})

test('the check of an installation passes', LONG, () => runPage(sectionsOf('installation', 'Check that it works')))

test('the concepts page follows one message', LONG, () => runPage(sectionsOf('concepts', 'Follow one message')))

test('the deployment page connects a device', LONG, async () => {
  const terminal = await Terminal.open({ ports: TLS_PORT, env: { FLOCKMQ_CONFIG: 'flockmq.yml' } })
  await terminal.run('flockmq init --tls; flockmq start --daemon')
  await terminal.runPage(sectionsOf('deployment', 'Connect a device').replaceAll('/etc/flockmq/', ''))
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
    await terminal.runPage(sectionsOf('clustering', 'Start three nodes', 'Crash a node', 'Add a node', 'Remove a node'))
    // The page says that `stop` fails for the removed node.
    await terminal.runPage(sectionsOf('clustering', 'Stop the nodes').replace('```sh\n', '$&set +e\n'))
    await terminal.run('flockmq status --data data', 3)
  },
)

test('the load-testing page finds a capacity, and its fleet loses nothing in a crash', LONG, async () => {
  const commands = sectionsOf('load-testing', 'Find the capacity', 'A fleet of devices')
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
  const output = await terminal.runPage(sectionsOf('load-testing', 'A secured fleet').replaceAll(' 1000 ', ' 20 '))
  expect(output).toMatch(/^at the end +20 of 20 online$/m)
})
