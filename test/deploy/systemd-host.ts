/**
 * A host for the systemd recipe, without systemd. Its /etc and /var are in a temporary directory, and a script in the
 * place of systemctl runs the installed units' own commands. It has no sandbox and no user of its own.
 */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { parseDocument } from 'yaml'
import type { Finished } from '../modules/cli/run-cli.ts'
import { flockmqOnPath, spawnShell } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { textOf } from './examples.ts'

const SYSTEMCTL = `#!/bin/sh
units=$ROOT/etc/systemd/system
setting() {
  sed -En "s#(/usr/bin/node )?/opt/flockmq/build/main.js#flockmq#; s#/(etc|var)/#$ROOT&#g; s/^$2=-?//p" "$units/$1.service"
}
run() {
  variables=$(cat "$(setting $1 EnvironmentFile)" 2> /dev/null)
  cd / && exec env -i PATH="$PATH" $(setting $1 Environment) $variables $(setting $1 $2)
}
case "$*" in
  'start flockmq' | 'enable --now flockmq')
    mkdir -p "$ROOT/var/lib/$(setting flockmq StateDirectory)"
    exec >> "$ROOT/journal" 2>&1
    { run flockmq ExecStart & echo $! > "$ROOT/pid"; wait; rm "$ROOT/pid"; } & ;;
  'stop flockmq') (run flockmq ExecStop) && while [ -e "$ROOT/pid" ]; do sleep 0.1; done ;;
  'kill -s KILL flockmq') kill -9 "$(cat "$ROOT/pid")" && while [ -e "$ROOT/pid" ]; do sleep 0.1; done ;;
  'start flockmq-backup') run flockmq-backup ExecStart ;;
  'enable --now flockmq-backup.timer') test -f "$units/flockmq-backup.timer" ;;
  'cat flockmq') cat "$units/flockmq.service" ;;
  daemon-reload) ;;
  *) exit 1 ;;
esac
`
const SSH = `#!/bin/sh\nexec env -i PATH="$PATH" ROOT="$(dirname "$ROOT")/\${1#root@}" sh -c "$2"\n`
const SECTIONS = ['api', 'cluster', 'rpc', 'mqtt.listeners.tcp', 'mqtt.listeners.ws', 'mqtt.listeners.tls']

export class SystemdHost {
  readonly root: string
  /** A free port for each section of the configuration that listens. */
  readonly ports: Readonly<Record<string, number>>
  readonly #path: string

  /** Returns hosts that reach each other with `ssh`. They are removed when the test ends. */
  static async open<Names extends string[]>(...names: Names): Promise<{ [Index in keyof Names]: SystemdHost }> {
    const directory = realpathSync(mkdtempSync(join(tmpdir(), 'flockmq-systemd-')))
    const path = await flockmqOnPath(directory)
    const scripts = { systemctl: SYSTEMCTL, ssh: SSH, 'add-host.sh': local(textOf('three-hosts/add-host.sh')) }
    for (const [name, text] of Object.entries(scripts))
      writeFileSync(join(directory, 'bin', name), text, { mode: 0o755 })
    const hosts: SystemdHost[] = []
    for (const name of names) hosts.push(new SystemdHost(join(directory, name), path, await freePorts(SECTIONS.length)))
    onTestFinished(async ({ task }) => {
      for (const host of hosts) {
        await host.run('systemctl kill -s KILL flockmq')
        if (task.result?.state === 'fail' && existsSync(join(host.root, 'journal')))
          process.stderr.write(host.read('journal'))
      }
      rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
    })
    return hosts as never
  }

  private constructor(root: string, path: string, ports: readonly number[]) {
    this.root = root
    this.#path = path
    this.ports = Object.fromEntries(SECTIONS.map((section, i) => [section, ports[i]!]))
    for (const each of ['etc/systemd/system', 'var/lib']) mkdirSync(join(root, each), { recursive: true })
  }

  /** Runs commands of the manual, up to the first that fails. */
  run(commands: string): Promise<Finished> {
    return spawnShell(`set -e; cd $ROOT\n${local(commands)}`, { PATH: this.#path, ROOT: this.root }).finished
  }

  /** Runs commands that must succeed, and returns their standard output. */
  async follow(commands: string): Promise<string> {
    const { code, stdout, stderr } = await this.run(commands)
    expect(code, `${commands}\n${stdout}${stderr}`).toBe(0)
    return stdout
  }

  read(file: string): string {
    return readFileSync(join(this.root, file), 'utf8')
  }

  write(file: string, text: string): void {
    writeFileSync(join(this.root, file), text)
  }

  /** Makes a configuration listen only on loopback, and on this host's ports. */
  useOwnPorts(file = '/etc/flockmq/flockmq.yml'): void {
    const document = parseDocument(this.read(file))
    for (const [section, port] of Object.entries(this.ports)) {
      const path = section.split('.')
      if (path.at(-1) === 'tls' && !document.hasIn(path)) continue
      document.setIn([...path, 'host'], '127.0.0.1')
      document.setIn([...path, 'port'], port)
    }
    this.write(file, String(document))
  }
}

/** Moves the paths of commands below `$ROOT`, and drops the changes of user. */
function local(commands: string): string {
  return commands
    .replaceAll(/-o flockmq -g flockmq |runuser -u flockmq -- |\/opt\/flockmq\/deploy\/three-hosts\/(?=add-host)/g, '')
    .replaceAll('chown -R flockmq:', 'touch -c')
    .replaceAll(/(?<=[ =|])\/(?=etc\/|var\/)/g, '$$ROOT/')
    .replaceAll('/opt/flockmq', resolve('.'))
}
