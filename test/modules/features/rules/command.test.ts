/** Runs `flockmq rules` as a process, for what the examples of docs/applications/rules.md do not show. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { ANY_PORTS, type Finished, runCli } from '../../cli/run-cli.ts'

const cwd = mkdtempSync(join(tmpdir(), 'flockmq-rules-'))
const HOT = '- { name: hot, filter: a/+, when: payload.t > 30, publish: { topic: "hot/{topic[1]}" } }\n'
const VALID = '- { name: valid, filter: a/+, require: has(payload.t) }\n'

function rules(line: string, input = ''): Promise<Finished> {
  return runCli(['rules', ...line.split(' ')], { cwd, input })
}

beforeAll(async () => {
  writeFileSync(join(cwd, 'flockmq.yml'), 'rules: [{ name: fixed, filter: b, drop: true }]')
  const started = await runCli(['start', '--daemon', '-c', 'flockmq.yml', ...ANY_PORTS], { cwd })
  expect(started.code, started.stderr).toBe(0)
})

afterAll(async () => {
  await runCli(['stop'], { cwd })
  rmSync(cwd, { recursive: true, force: true })
})

test('apply changes only what it shows, and deleting needs a confirmation', async () => {
  expect(await rules('apply -', HOT + VALID)).toMatchObject({ code: 0, stderr: '' })
  const warmer = HOT.replace('30', '35')
  expect((await rules('apply --dry-run', warmer)).stdout.split('\n')).toEqual([
    'update     hot',
    '  - when: payload.t > 30',
    '  + when: payload.t > 35',
    'kept       valid (not in the file; --prune deletes it)',
    'dry run: the rules of tenant default were not changed',
    '',
  ])
  const unconfirmed = { code: 2, stderr: expect.stringContaining('--yes') }
  expect(await rules('apply --prune', warmer)).toMatchObject(unconfirmed)
  expect(await rules('delete valid')).toMatchObject(unconfirmed)
  expect((await rules('disable hot')).stdout).toBe('disabled rule hot of tenant default\n')
  const exported = await rules('export --json')
  expect(exported.stderr).toContain('left out: fixed')
  expect(JSON.parse(exported.stdout).rules).toMatchObject([
    { when: 'payload.t > 30', enabled: false },
    { name: 'valid' },
  ])
  expect((await rules('delete valid --yes')).code).toBe(0)
  expect((await rules('enable hot')).code).toBe(0)
  expect((await rules('list')).stdout).toMatch(/\nfixed +enabled +file .*\nhot +enabled +api .* a\/\+\n$/)
})

test('a mistake that only the node can find has its place in the file', async () => {
  const reserved = await rules('apply --dry-run --tenant acme', `\n${HOT.replace('hot/{topic[1]}', '$SYS/x')}`)
  expect(reserved).toMatchObject({
    code: 2,
    stderr: expect.stringMatching(/standard input:2:\d+: Rule "hot", publish.topic/),
  })
  expect((await rules('apply', HOT.replace('hot', 'fixed'))).stderr).toContain('belongs to the configuration file')
})

test('test gives the same steps with and without a node, and escapes the message', async () => {
  const line = 'test --file - --tenant acme -t a/1 -m \x1b[2J'
  const [online, offline] = [await rules(line, HOT + VALID), await rules(`${line} --data nowhere`, HOT + VALID)]
  expect(offline).toEqual(online)
  expect(online.code).toBe(1)
  expect(online.stdout).toContain('outcome: refused with 0x99: The message does not meet rule "valid"')
  expect(online.stdout).toContain('error in when: the payload is not JSON')
  expect(online.stdout).not.toContain('\x1b')
})

test("show has the counters and the last error, with a publisher's text escaped", async () => {
  await rules('apply --tenant shown', HOT)
  await runCli(['pub', '--api', '--tenant', 'shown', '-t', 'a/\u202e', '-m', '\u009b2J', '-q', '1'], { cwd })
  const { stdout } = await rules('show hot --tenant shown')
  expect(stdout).toMatch(/^matched +1$.*^errors +1\nlast error +when: the payload is not JSON.*on a\/\\u\{202e\}/ms)
  expect(stdout).not.toMatch(/[\u009b\u202e]/)
})

test('pub names the rule that refuses its message', async () => {
  await rules('apply', VALID)
  expect(await runCli(['pub', '-t', 'a/1', '-m', '{}', '-q', '1'], { cwd })).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('(0x99): The message does not meet rule "valid"'),
  })
})

test('apply, test and list show warnings', async () => {
  const file = HOT.replace('hot/', '$SYS/').replace('> 30', '== 1')
  const reserved = 'publish.topic: the topic is reserved for the broker'
  for (const line of ['apply --dry-run', 'apply'])
    expect(await rules(`${line} --tenant warned`, file)).toMatchObject({
      code: 0,
      stderr: expect.stringContaining(reserved),
    })
  expect((await rules('list --tenant warned')).stdout).toContain(`warning for hot: ${reserved}`)
  expect(await rules('test --tenant warned -t a/1 -m {"t":"1"}')).toMatchObject({
    code: 0,
    stdout: expect.stringContaining('warning in when at position 1: text never equals a number'),
  })
})
