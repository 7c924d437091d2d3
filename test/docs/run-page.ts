/**
 * Runs the `sh` blocks of a page in order against a real broker. Each line of a `text` block must appear in the output of
 * the commands since the previous `text` block. In those lines, `...` matches any text. A `yaml` block is saved as a file.
 *
 * A word after `sh` on the fence changes how a block runs. Readers do not see it, and unlike a comment it cannot upset zsh.
 * - `not-run`: the block is skipped.
 * - `fails`: the block continues after a failed command, and its last command must exit with 1.
 * - `second-terminal`: a subscriber that runs until the next `text` block has matched.
 */
import { spawn } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { CliProcess } from '../modules/cli/run-cli.ts'
import { builtMain } from '../support/build.ts'
import { freePorts } from '../support/free-ports.ts'
import { until } from '../support/wait.ts'

/** The default ports, by the environment variable that overrides each. */
const DEFAULT_PORTS = {
  FLOCKMQ_MQTT_LISTENERS_TCP_PORT: 1883,
  FLOCKMQ_MQTT_LISTENERS_WS_PORT: 8083,
  FLOCKMQ_API_PORT: 8091,
  FLOCKMQ_CLUSTER_PORT: 7946,
  FLOCKMQ_RPC_PORT: 7947,
}
const BLOCK = /^```(\w*) ?(.*)\n([\s\S]*?)^```$/gm
/** Marks a command that is meant to fail. */
const EXITS = /# exits with (\d)/

export interface Block {
  language: string
  mode: string
  content: string
}

export interface TerminalOptions {
  /** Default: `sh`. */
  shell?: string
  env?: Record<string, string>
  /** Further ports that the page names, by the environment variable that overrides each. */
  ports?: Record<string, number>
  /** A command that enters a network namespace. The page keeps its own ports there. */
  prefix?: readonly string[]
  /** Shell scripts to put on the PATH, by name. */
  commands?: Record<string, string>
}

export function blocksOf(markdown: string): Block[] {
  return [...markdown.matchAll(BLOCK)].map(([, language = '', mode = '', content = '']) => ({
    language,
    mode,
    content,
  }))
}

export async function runPage(markdown: string): Promise<void> {
  await (await Terminal.open()).runPage(markdown)
}

/**
 * The reader's terminal, in an empty home directory and with `flockmq` on the PATH. Each block runs in its own shell, which
 * inherits the working directory and the exported variables of the previous one.
 */
export class Terminal {
  readonly #root = mkdtempSync(join(tmpdir(), 'flockmq-docs-'))
  readonly home = join(this.#root, 'home')
  readonly #shell: string[]
  readonly #env: Record<string, string>
  /** The free port that replaces each port of the page. */
  readonly #ports = new Map<string, string>()
  readonly #started: CliProcess[] = []
  /** The script that restores the state of the previous shell. */
  #restore = ''

  static async open(options: TerminalOptions = {}): Promise<Terminal> {
    const defaults = options.prefix ? [] : Object.entries({ ...DEFAULT_PORTS, ...options.ports })
    const terminal = new Terminal(options, defaults, await freePorts(defaults.length))
    onTestFinished(() => terminal.#close())
    symlinkSync(await builtMain(), join(terminal.#root, 'flockmq'))
    return terminal
  }

  private constructor(
    { shell = 'sh', env, prefix = [], commands = {} }: TerminalOptions,
    defaults: [string, number][],
    free: number[],
  ) {
    mkdirSync(this.home)
    this.#shell = [...prefix, shell]
    for (const [name, script] of Object.entries(commands)) {
      writeFileSync(join(this.#root, name), `#!/bin/sh -e\n${script}\n`, { mode: 0o755 })
    }
    const path = [this.#root, dirname(process.execPath), process.env.PATH].join(delimiter)
    const { NODE_COMPILE_CACHE } = process.env
    this.#env = { ...env, HOME: this.home, PATH: path, ...(NODE_COMPILE_CACHE && { NODE_COMPILE_CACHE }) }
    for (const [i, [variable, port]] of defaults.entries()) {
      this.#env[variable] = String(free[i])
      this.#ports.set(String(port), String(free[i]))
    }
  }

  /** Replaces the page's ports with those that the broker has in this test. */
  withPorts(text: string): string {
    return text.replaceAll(/\b\d{4}\b/g, (number) => this.#ports.get(number) ?? number)
  }

  /** Runs a page, or one of its sections. Returns the output of its commands. */
  async runPage(markdown: string): Promise<string> {
    const first = this.#started.length
    let commands: CliProcess[] = []
    for (const { language, mode, content } of blocksOf(this.withPorts(markdown))) {
      expect(['', 'not-run', 'fails', 'second-terminal']).toContain(mode)
      if (language === 'text') {
        for (const line of content.trimEnd().split('\n')) {
          await until(() => expect(outputOf(commands)).toMatch(linePattern(line)))
        }
        // Press Ctrl-C in the second terminal.
        for (const command of commands) command.kill('SIGINT')
        commands = []
      } else if (language === 'yaml') {
        const [, file] = /^# (\S+\.yml)\n/.exec(content) ?? []
        expect(file, `A YAML block must begin with its file's name:\n${content}`).toBeDefined()
        writeFileSync(join(this.home, file!), content)
      } else if (mode === 'second-terminal') {
        commands.push(await this.#subscribe(content))
      } else if (mode !== 'not-run') {
        expect(language).toBe('sh')
        const script = mode === 'fails' ? `set +e\n${content}` : content
        commands.push(await this.run(script, mode === 'fails' ? 1 : Number(EXITS.exec(content)?.[1] ?? 0)))
      }
    }
    return outputOf(this.#started.slice(first))
  }

  /** Runs a script, and checks its exit code. Its background jobs must not keep the terminal's output open. */
  async run(script: string, expectedCode = 0): Promise<CliProcess> {
    const state = join(this.#root, 'state')
    const command = this.#spawn(`trap 'export LAST_DIRECTORY="$PWD"; export -p > "${state}"' EXIT\n${script}`)
    const { code, stdout, stderr } = await command.finished
    if (existsSync(state)) this.#restore = `${readFileSync(state, 'utf8')}cd "$LAST_DIRECTORY"\n`
    expect(code, `${script}\n${stdout}${stderr}`).toBe(expectedCode)
    return command
  }

  async #subscribe(script: string): Promise<CliProcess> {
    const subscriber = this.#spawn(`exec ${script}`)
    const [, filter] = /-t '(.+?)'/.exec(script)!
    const explain = `flockmq explain '${filter!.replace('#', 'probe')}' --json`
    await until(async () => expect((await this.#spawn(explain).finished).stdout).toContain(filter))
    return subscriber
  }

  #spawn(script: string): CliProcess {
    const options = { cwd: this.home, env: this.#env }
    const shell = new CliProcess(
      spawn(this.#shell[0]!, [...this.#shell.slice(1), '-ec', this.#restore + script], {
        ...options,
        stdio: ['ignore', 'pipe', 'pipe'],
      }),
    )
    this.#started.push(shell)
    return shell
  }

  async #close(): Promise<void> {
    for (const shell of this.#started) shell.kill('SIGKILL')
    // The broker is a daemon, so it is still running if a command failed. Clients in the background end with it.
    await this.#spawn('flockmq stop --data data').finished
    rmSync(this.#root, { recursive: true, force: true })
  }
}

function outputOf(commands: readonly CliProcess[]): string {
  return commands.map(({ stdout, stderr }) => stdout + stderr).join('')
}

function linePattern(line: string): RegExp {
  const literals = line.split('...').map(RegExp.escape)
  return new RegExp(`^${literals.join('.*')}$`, 'm')
}
