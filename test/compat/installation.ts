/** Runs a built FlockMQ the way a user does: through its command and its HTTP API. */
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { type Finished, type RunOptions, runCli } from '../modules/cli/run-cli.ts'
import { NodeProcess } from '../support/node-process.ts'

/** A directory with a `package.json` and a finished build. */
export class Installation {
  readonly root: string
  readonly manifest: { bin: { flockmq: string }; scripts: object; exports: object }
  /** The path of its `flockmq` command. */
  readonly program: string

  constructor(root: string) {
    this.root = resolve(root)
    this.manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
    this.program = join(this.root, this.manifest.bin.flockmq)
  }

  run(args: readonly string[], options?: RunOptions): Promise<Finished> {
    return runCli(args, { ...options, program: this.program })
  }

  /** Runs a command, and throws unless it succeeds. */
  async output(args: readonly string[], options?: RunOptions): Promise<string> {
    const { code, stdout, stderr } = await this.run(args, options)
    if (code !== 0) throw new Error(`flockmq ${args.join(' ')} exited with ${code}: ${stderr}${stdout}`)
    return stdout
  }

  /** Starts a node and waits until it listens. `set` holds settings as `key=value`. */
  async start(data: string, set: readonly string[] = [], options?: RunOptions): Promise<NodeProcess> {
    const node = new NodeProcess(data, { ...options, program: this.program, set })
    await node.start()
    return node
  }
}
