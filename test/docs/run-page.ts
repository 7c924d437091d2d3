/**
 * Runs the `sh` blocks of a page in order against a real broker. Each line of a `text` block must appear in the output of
 * the commands since the previous `text` block. In those lines, `...` matches any text. A `yaml` block is saved as a file.
 */
import { spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { expect, onTestFinished, vi } from 'vitest'
import { builtMain } from '../build.ts'
import { CliProcess } from '../cli/run-cli.ts'
import { freePorts } from '../support/free-ports.ts'

/** The default ports, by the environment variable that overrides each. */
const DEFAULT_PORTS = Object.entries({
  FLOCKMQ_MQTT_LISTENERS_TCP_PORT: 1883,
  FLOCKMQ_MQTT_LISTENERS_WS_PORT: 8083,
  FLOCKMQ_API_PORT: 8091,
  FLOCKMQ_CLUSTER_PORT: 7946,
  FLOCKMQ_RPC_PORT: 7947,
})
const BLOCK = /^```(\w*)\n([\s\S]*?)^```$/gm
/** Marks a command that is meant to fail. */
const EXITS = /# exits with (\d)/
/** Marks the subscriber that the reader leaves running in a second terminal. */
const SECOND_TERMINAL = '# runs until Ctrl-C'
const WAIT = { timeout: 30_000, interval: 100 }

export async function runPage(markdown: string): Promise<void> {
  const ports = await freePorts(DEFAULT_PORTS.length)
  const { run, cwd } = await createShell(Object.fromEntries(DEFAULT_PORTS.map(([name], i) => [name, String(ports[i])])))
  const page = markdown.replaceAll(/\b\d{4}\b/g, (number) => {
    return String(ports[DEFAULT_PORTS.findIndex(([, port]) => port === Number(number))] ?? number)
  })
  let commands: CliProcess[] = []
  for (const [, language, content = ''] of page.matchAll(BLOCK)) {
    if (language === 'text') {
      for (const line of content.trimEnd().split('\n')) {
        await vi.waitFor(
          () => expect(commands.map(({ stdout, stderr }) => stdout + stderr).join('')).toMatch(linePattern(line)),
          WAIT,
        )
      }
      // Press Ctrl-C in the second terminal.
      for (const command of commands) command.kill('SIGINT')
      commands = []
    } else if (language === 'yaml') {
      const [, file] = /^# (\S+\.yml)\n/.exec(content) ?? []
      expect(file, `A YAML block must begin with its file's name:\n${content}`).toBeDefined()
      writeFileSync(join(cwd, file!), content)
    } else if (content.includes(SECOND_TERMINAL)) {
      commands.push(run(`exec ${content}`))
      const [, filter] = /-t '(.+?)'/.exec(content)!
      const explain = `flockmq explain '${filter!.replace('#', 'probe')}' --json`
      await vi.waitFor(async () => expect((await run(explain).finished).stdout).toContain(filter), WAIT)
    } else {
      expect(language).toBe('sh')
      const command = run(content)
      commands.push(command)
      const { code, stderr } = await command.finished
      expect(code, `${content}\n${stderr}`).toBe(Number(EXITS.exec(content)?.[1] ?? 0))
    }
  }
}

/** Returns a function that runs a script in an empty temporary directory, with `flockmq` on the PATH. */
async function createShell(
  variables: Record<string, string>,
): Promise<{ run: (script: string) => CliProcess; cwd: string }> {
  const root = mkdtempSync(join(tmpdir(), 'flockmq-docs-'))
  const cwd = join(root, 'work')
  mkdirSync(cwd)
  symlinkSync(await builtMain(), join(root, 'flockmq'))
  const env = { ...variables, PATH: [root, dirname(process.execPath), process.env.PATH].join(delimiter) }
  const started: CliProcess[] = []
  const run = (script: string) => {
    const shell = new CliProcess(spawn('sh', ['-ec', script], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] }))
    started.push(shell)
    return shell
  }
  onTestFinished(async () => {
    for (const shell of started) shell.kill('SIGKILL')
    // The broker is a daemon, so it is still running if a command failed.
    await run('flockmq stop --data data').finished
    rmSync(root, { recursive: true, force: true })
  })
  return { run, cwd }
}

function linePattern(line: string): RegExp {
  const literals = line.split('...').map((text) => text.replaceAll(/[$()*+.?[\\\]^{|}]/g, '\\$&'))
  return new RegExp(`^${literals.join('.*')}$`, 'm')
}
