/** Follows docs/applications/reliable-back-end.md with its own program, from a session to a declared group. */
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { expect, onTestFinished, test } from 'vitest'
import { Program } from '../clients/libraries/programs.ts'
import { until } from '../support/wait.ts'
import { blocksOf, Terminal } from './run-page.ts'

const PAGE = readFileSync('docs/applications/reliable-back-end.md', 'utf8')
const GROUP = '$share/billing/meters/#'

function section(title: string): string {
  return PAGE.split(/^## /m).find((text) => text.startsWith(`${title}\n`))!
}

test('the alerts that the page names exist', () => {
  const named = section('Install the alerts').match(/Flockmq\w+/g)!
  const defined = readFileSync('deploy/observability/alerts.yml', 'utf8').match(/(?<=alert: )\w+/g)!
  expect(defined).toEqual(expect.arrayContaining(named))
})

test('the back end stores every reading once, through crashes and scaling out', { tags: 'long' }, async () => {
  const terminal = await Terminal.open()
  symlinkSync(resolve('node_modules'), join(terminal.home, 'node_modules'))
  const start = (file: string, code: string): Program => {
    writeFileSync(join(terminal.home, file), terminal.withPorts(code))
    const program = new Program('env', ['-C', terminal.home, process.execPath, file])
    onTestFinished(() => void program.child.kill('SIGKILL'))
    return program
  }
  const kill = async (program: Program) => {
    program.child.kill('SIGKILL')
    await program.end()
  }
  const publish = (...payloads: string[]) =>
    terminal.run(`printf '%s\\n' ${payloads.join(' ')} | flockmq pub -t meters/7 -q 1 --lines`)
  const untilQueue = (name: string, expected: { consumers: number; messages: number }) =>
    until(async () => {
      const { stdout } = await terminal.run(`flockmq queues show '${name}' --json`)
      expect(JSON.parse(stdout)).toMatchObject(expected)
    })
  const db = new DatabaseSync(join(terminal.home, 'billing.db'), { timeout: 5000 })
  onTestFinished(() => db.close())
  const stored = () => Array.from(db.prepare('SELECT * FROM readings ORDER BY rowid').all(), (row) => row.payload)

  // The first reading survives the broker's crash, and a repeat adds no row.
  await terminal.runPage(section('Give it a session'))
  const [, first] = /-m '(.+)'/.exec(PAGE)!
  const code = blocksOf(section('Acknowledge after storing'))[0]!.content
  const failing = start('billing.mjs', code)
  await publish('a', 'a')
  await untilQueue('billing', { consumers: 1, messages: 0 })
  expect(stored()).toEqual([first, 'a'])

  // A reading that cannot be stored is not acknowledged.
  db.exec("CREATE TRIGGER fail BEFORE INSERT ON readings BEGIN SELECT RAISE(ABORT, 'cannot store'); END")
  await publish('b')
  expect(await failing.end()).toBe(1)
  expect(failing.lines.join('\n')).toContain('cannot store')
  await untilQueue('billing', { consumers: 0, messages: 1 })
  db.exec('DROP TRIGGER fail')
  const single = start('billing.mjs', code)

  // The group keeps what is published before its first worker starts.
  await terminal.runPage(section('Scale out with a declared group'))
  await publish('c')
  await untilQueue('billing', { consumers: 1, messages: 0 })
  await kill(single)
  await publish('d')
  expect(PAGE).toContain(`subscribe to \`${GROUP}\`, and remove \`clientId\`, \`clean\` and \`properties\``)
  const workerCode = code.replace("'meters/#'", `'${GROUP}'`).replaceAll(/^ {2}(clientId|clean|properties):.*\n/gm, '')
  const workers = ['first.mjs', 'second.mjs'].map((file) => start(file, workerCode))
  await untilQueue(GROUP, { consumers: 2, messages: 0 })
  await kill(workers[0]!)
  await publish('e')
  await untilQueue(GROUP, { consumers: 1, messages: 0 })
  expect(stored()).toEqual([first, ...'abcde'])

  const [list, end, stop] = blocksOf(section('Find and end a forgotten queue')).map(({ content }) => content)
  expect((await terminal.run(list!)).stdout).toMatch(/^billing +session +0 +2 /m)
  await terminal.run(end!)
  expect((await terminal.run(list!)).stdout).not.toMatch(/^billing /m)
  await terminal.run(stop!)
})
