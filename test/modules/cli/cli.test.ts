import { spawn, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeAll, describe, expect, test, vi } from 'vitest'
import { parse } from 'yaml'
import { parseStoredPassword, verifyPassword } from '../../../src/auth/password.ts'
import { run } from '../../../src/cli/index.ts'
import { createProgram } from '../../../src/cli/program.ts'
import type { AnyCommand } from '../../../src/command/commander.ts'
import { exampleFile } from '../../../src/config/index.ts'
import { builtMain } from '../../support/build.ts'
import { freePorts } from '../../support/free-ports.ts'
import { until } from '../../support/wait.ts'
import { ANY_PORTS, CliProcess, endAll, runCli, spawnCli, spawnCommand } from './run-cli.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-cli-'))
let count = 0

beforeAll(async () => {
  await builtMain()
})

afterEach(endAll)

function newPath(): string {
  return join(root, String(++count))
}

function builtVersion(): string {
  const { version } = JSON.parse(readFileSync('package.json', 'utf8'))
  const build = readFileSync('build/build-id', 'utf8')
  expect(build).toMatch(/^[0-9a-f]{8}\n$/)
  return `${version}+${build.trim()}`
}

async function startNode(data: string, ...args: string[]): Promise<CliProcess> {
  const node = await spawnCli(['start', '--data', data, ...ANY_PORTS, ...args])
  await node.waitFor(/^ready .*\n/m)
  return node
}

/** The `ready` line means that a node is in a cluster. It may still be loading its routes. */
async function untilReady(api: string): Promise<void> {
  await until(async () => expect((await fetch(`${api}/readyz`)).status).toBe(200))
}

describe('start, status, stop', () => {
  test('a node starts, reports its status, and stops on request', async () => {
    const data = newPath()
    const node = await startNode(data)
    const [, api] = await node.waitFor(/^listening {2}api \(http\) (http:\S+)$/m)
    await untilReady(api!)
    expect(node.stdout).toContain(`\nconsole    ${api}/console/\n`)

    const status = await runCli(['status', '--data', data])
    expect(status).toMatchObject({ code: 0, stderr: '' })
    expect(status.stdout).toContain(`ready, pid ${node.child.pid}, api ${api}\n`)
    const json = JSON.parse((await runCli(['status', '--data', data, '--json'])).stdout)
    expect(json).toMatchObject({ pid: node.child.pid, api, ready: true, reasons: [] })
    expect(json.details.version).toBe(builtVersion())

    const stop = await runCli(['stop', '--data', data])
    expect(stop).toEqual({ code: 0, stdout: `stopped ${node.child.pid}\n`, stderr: '' })
    expect((await node.finished).code).toBe(0)
    expect(existsSync(join(data, 'flockmq.pid'))).toBe(false)
    expect(readdirSync(data)).toContain('flockmq.json')
  })

  test('a node that starts before its seed reports that it is waiting, and later that it is ready', async () => {
    const [port] = await freePorts(1)
    const late = await spawnCli(['start', '--data', newPath(), ...ANY_PORTS, '--seed', `127.0.0.1:${port}`])
    await late.waitFor(/^not ready {2}Waiting for a member of cluster /m)
    await startNode(newPath(), '--set', `cluster.port=${port}`)
    await late.waitFor(/^ready .*\n/m)
  })

  test.each(['SIGTERM', 'SIGINT'] as const)('%s is a graceful stop', async (signal) => {
    const data = newPath()
    const node = await startNode(data)
    node.kill(signal)
    expect(await node.finished).toMatchObject({ code: 0, stderr: '' })
    expect(existsSync(join(data, 'flockmq.pid'))).toBe(false)
  })

  test('SIGHUP is ignored by a node without a terminal', async () => {
    const node = await startNode(newPath())
    node.kill('SIGHUP')
    await node.waitFor(/SIGHUP ignored: .* signal=SIGHUP/)
    const [, api] = /^listening {2}api \(http\) (http:\S+)$/m.exec(node.stdout)!
    await untilReady(api!)
  })

  test('SIGHUP kills neither the launcher nor a node that is loading its modules', async () => {
    const bin = newPath()
    mkdirSync(bin)
    // The launcher calls `node -e` first. The loader hook then runs before the program's modules load.
    const hook = `export function load(url, context, next) {
      if (url.includes('/startup-')) process.kill(process.pid, 'SIGHUP')
      return next(url, context)
    }`
    writeFileSync(join(bin, 'hook.mjs'), hook)
    const wrapper = `#!/bin/sh
      if [ "$2" = -e ]; then kill -HUP "$LAUNCHER"; exit; fi
      exec ${process.execPath} --no-warnings --loader ${bin}/hook.mjs "$@"`
    writeFileSync(join(bin, 'node'), wrapper, { mode: 0o755 })
    const prefix = ['sh', '-c', 'LAUNCHER=$$ exec "$0" "$@"']
    const env = { PATH: `${bin}:${process.env.PATH}` }
    const start = spawnCommand([await builtMain(), 'start', '-c', join(bin, 'missing.yml')], { prefix, env })
    expect(await start.finished).toMatchObject({ code: 2, stderr: expect.stringContaining('missing.yml') })
  })

  test.each(['pretty', 'json'])('a closed log pipe (%s) does not stop the node', async (format) => {
    const node = await spawnCli(['start', '--data', newPath(), ...ANY_PORTS, '--set', `log.format=${format}`])
    await node.waitFor(/^ready|"Ready"/m)
    const [api] = /http:\/\/[\d.:]+/.exec(node.stdout)!
    await untilReady(api)
    node.child.stdout!.destroy()
    for (let i = 0; i < 3; i++) {
      node.kill('SIGHUP')
      expect((await fetch(`${api}/readyz`)).status).toBe(200)
    }
  })

  test.runIf(existsSync('/dev/full'))('a log on a full disk does not stop the node', async () => {
    const data = newPath()
    const prefix = ['sh', '-c', 'exec "$0" "$@" > /dev/full']
    const node = await spawnCli(['start', '--data', data, ...ANY_PORTS], { prefix })
    await until(async () => expect((await runCli(['status', '--data', data])).code).toBe(0))
    node.kill('SIGTERM')
    expect((await node.finished).code).toBe(0)
  })

  test('a node restarts on its data directory after kill -9', async () => {
    const data = newPath()
    const first = await startNode(data)
    first.kill('SIGKILL')
    await first.finished
    expect(existsSync(join(data, 'flockmq.pid'))).toBe(true)
    expect((await runCli(['status', '--data', data])).code).toBe(3)
    const second = await startNode(data)
    expect((await runCli(['status', '--data', data])).stdout).toContain(`pid ${second.child.pid}`)
  })

  test('stop, status and members report that no node is running', async () => {
    const data = newPath()
    for (const command of ['stop', 'status', 'members']) {
      const { code, stdout, stderr } = await runCli([command, '--data', data])
      expect({ code, stdout }).toEqual({ code: 3, stdout: '' })
      expect(stderr).toBe(
        `flockmq: No node is running on the data directory "${data}": select the node with --data or -c\n`,
      )
    }
    expect(existsSync(data)).toBe(false)
  })

  test('JSON lines instead of text', async () => {
    const node = await spawnCli(['start', '--data', newPath(), ...ANY_PORTS, '--set', 'log.format=json'])
    await node.waitFor(/"msg":"Ready"/)
    const lines = node.stdout
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line))
    const ready = lines.findIndex(({ msg }) => msg === 'Ready')
    expect(lines[ready]).toMatchObject({ level: 'info', pid: node.child.pid })
    expect(lines.slice(0, ready).some(({ msg, name }) => msg === 'Listening' && name === 'api')).toBe(true)
  })

  test('a start with the ports of a running node fails, and names that node', async () => {
    const node = await startNode(newPath())
    const [, api] = await node.waitFor(/^listening {2}api \(http\) (http:\S+)$/m)
    const [, rpcPort] = await node.waitFor(/^listening {2}rpc \S+ \S+:(\d+)$/m)
    const ports = ['--set', `api.port=${new URL(api!).port}`, '--set', `rpc.port=${rpcPort}`]
    const { code, stderr } = await runCli(['start', '--data', newPath(), ...ANY_PORTS, ...ports])
    expect(code).toBe(1)
    expect(stderr).toContain(`flockmq: A FlockMQ node is already running at ${api}. Use that node`)
    expect(stderr).not.toContain('rpc.port')
  })

  test('status shows a node with api.tls as ready without its token or its configuration', async () => {
    const folder = newPath()
    expect(await runCli(['init', folder, '--tls'])).toMatchObject({ code: 0 })
    const [data, file] = [join(folder, 'data'), join(folder, 'flockmq.yml')]
    const local = ['api.host=127.0.0.1', 'cluster.host=127.0.0.1', 'mqtt.listeners.tls.enabled=false']
    const node = await startNode(data, '-c', file, ...local.flatMap((setting) => ['--set', setting]))
    const [, port] = await node.waitFor(/^listening {2}api \S+ https:\S+:(\d+)$/m)
    const ready = (cause: string) => ({ code: 0, stdout: expect.stringMatching(new RegExp(`^ready, .*\\n.*${cause}`)) })
    expect(await runCli(['status', '--data', data])).toMatchObject(ready('unable to verify the first certificate'))
    const elsewhere = { cwd: join(data, 'store'), env: { FLOCKMQ_API_PORT: port! } }
    expect(await runCli(['status'], elsewhere)).toMatchObject(ready('unable to verify the first certificate'))
    rmSync(join(folder, 'api-token'))
    expect(await runCli(['status', '-c', file])).toMatchObject(ready('an API token is required'))
  })

  test('status details require the API token if one is set', async () => {
    const data = newPath()
    await startNode(data, '--set', 'api.token=hush')
    const without = JSON.parse((await runCli(['status', '--data', data, '--json'])).stdout)
    expect(without).toMatchObject({ ready: true, details: {} })
    const known = JSON.parse(
      (await runCli(['status', '--data', data, '--json'], { env: { FLOCKMQ_API_TOKEN: 'hush' } })).stdout,
    )
    expect(known.details.hostId).toBeTruthy()
    const refused = await runCli(['members', '--data', data])
    expect(refused).toMatchObject({ code: 1, stdout: '' })
    expect(refused.stderr).toMatch(
      /^flockmq: Cannot list the members: request to process \d+ .*an API token is required; use the api\.token/,
    )
    expect((await runCli(['members', '--data', data, '--set', 'api.token=hush'])).code).toBe(0)
  })
})

describe('failures at run time', () => {
  const neverCloses = `
    import http from 'node:http'
    http.Server.prototype.close = function () { return this }`

  async function startHanging(data: string, ...args: string[]): Promise<CliProcess> {
    const node = await spawnCli(['start', '--data', data, ...ANY_PORTS, ...args], { preload: neverCloses })
    await node.waitFor(/^ready .*\n/m)
    return node
  }

  test('the process exits when a shutdown times out', async () => {
    const data = newPath()
    const node = await startHanging(data, '--set', 'node.stopSecondsMax=1')
    node.kill('SIGTERM')
    const { code, stdout } = await node.finished
    expect(code).toBe(1)
    expect(stdout).toContain('Shutdown timed out (node.stopSecondsMax)')
    expect(existsSync(join(data, 'flockmq.pid'))).toBe(false)
  })

  test('stop reports a node that does not exit, and a second signal exits immediately', async () => {
    const data = newPath()
    const node = await startHanging(data, '--set', 'node.stopSecondsMax=600')
    const stop = await runCli(['stop', '--data', data, '--timeout', '1'])
    expect(stop).toEqual({
      code: 1,
      stdout: '',
      stderr: `flockmq: Process ${node.child.pid} is still running after 1 seconds\n`,
    })
    node.kill('SIGINT')
    expect((await node.finished).code).toBe(1)
    expect(node.stdout).toContain('Second stop signal')
    expect(existsSync(join(data, 'flockmq.pid'))).toBe(false)
  })

  test('a signal during start-up stops the node', async () => {
    const preload = `
      import net from 'node:net'
      const listen = net.Server.prototype.listen
      let isSignalled = false
      process.once('SIGTERM', () => { isSignalled = true })
      net.Server.prototype.listen = function (...args) {
        console.log('about to listen')
        const attempt = () => (isSignalled ? listen.apply(this, args) : setTimeout(attempt, 10))
        attempt()
        return this
      }`
    const data = newPath()
    const node = await spawnCli(['start', '--data', data, ...ANY_PORTS], { preload })
    await node.waitFor(/about to listen/)
    node.kill('SIGTERM')
    const { code, stdout } = await node.finished
    expect(code).toBe(0)
    expect(stdout).not.toContain('ready')
    expect(stdout).toContain('Stopped')
  })

  test('an uncaught error is logged and exits the process', async () => {
    const data = newPath()
    const preload = "process.on('SIGUSR2', () => { throw new Error('a planted mistake') })"
    const node = await spawnCli(['start', '--data', data, ...ANY_PORTS], { preload })
    await node.waitFor(/^ready .*\n/m)
    node.kill('SIGUSR2')
    const { code, stdout } = await node.finished
    expect(code).toBe(1)
    expect(stdout).toMatch(/ERROR Uncaught error: exiting error="a planted mistake"\nError: a planted mistake\n\s+at /)
    expect(existsSync(join(data, 'flockmq.pid'))).toBe(false)
  })
})

describe('--daemon', () => {
  test('returns when the node is ready, and prints its pid', async () => {
    const data = newPath()
    const started = await runCli(['start', '--daemon', '--data', data, ...ANY_PORTS])
    expect(started).toMatchObject({ code: 0, stderr: '' })
    const pid = started.stdout.trim()
    try {
      expect(readFileSync(join(data, 'flockmq.pid'), 'utf8').split('\n')[0]).toBe(pid)
      expect((await runCli(['status', '--data', data])).stdout).toContain(`ready, pid ${pid}`)
      const again = await runCli(['start', '--daemon', '--data', data, ...ANY_PORTS])
      expect(again).toMatchObject({ code: 1, stdout: '' })
      expect(again.stderr).toBe(
        `flockmq: Cannot use the data directory "${data}": it is in use by process ${pid}; stop that process, or choose another directory with --data\n`,
      )
    } finally {
      expect((await runCli(['stop', '--data', data])).stdout).toBe(`stopped ${pid}\n`)
    }
    expect(readFileSync(join(data, 'flockmq.log'), 'utf8')).toMatch(/^ready /m)
  })

  test('prints why the background node failed to start', async () => {
    const blocker = createServer().listen(0, '127.0.0.1')
    await new Promise((resolve) => blocker.once('listening', resolve))
    const { port } = blocker.address() as { port: number }
    const data = newPath()
    const { code, stderr } = await runCli([
      'start',
      '--daemon',
      '--data',
      data,
      ...ANY_PORTS,
      '--set',
      `api.port=${port}`,
    ])
    blocker.close()
    expect(code).toBe(1)
    expect(stderr).toBe(
      `flockmq: Cannot listen on 127.0.0.1:${port} (api): another process uses it; change api.host or api.port\n`,
    )
    expect(existsSync(join(data, 'flockmq.pid'))).toBe(false)
  })
})

describe('start-up errors print one line and change nothing', () => {
  test('a second process on the same data directory', async () => {
    const data = newPath()
    const node = await startNode(data)
    const second = await runCli(['start', '--data', data, ...ANY_PORTS])
    expect(second).toEqual({
      code: 1,
      stdout: '',
      stderr: `flockmq: Cannot use the data directory "${data}": it is in use by process ${node.child.pid}; stop that process, or choose another directory with --data\n`,
    })
    expect((await runCli(['status', '--data', data])).code).toBe(0)
  })

  test('a plugin that cannot be loaded', async () => {
    const { code, stderr } = await runCli([
      'start',
      '--data',
      newPath(),
      ...ANY_PORTS,
      '--set',
      'plugins.events=./no.mjs',
    ])
    expect([code, stderr]).toEqual([
      1,
      expect.stringMatching(/^flockmq: Cannot load event plugin "\.\/no\.mjs": .*no\.mjs.*\n$/),
    ])
  })

  test.each(['api.port', 'cluster.port', 'rpc.port', 'mqtt.listeners.tcp.port', 'mqtt.listeners.ws.port'])(
    'a port in use: %s',
    async (key) => {
      const blocker = createServer().listen(0, '127.0.0.1')
      await new Promise((resolve) => blocker.once('listening', resolve))
      const { port } = blocker.address() as { port: number }
      const data = newPath()
      const { code, stderr } = await runCli(['start', '--data', data, ...ANY_PORTS, '--set', `${key}=${port}`])
      blocker.close()
      expect(stderr.trimEnd().split('\n')).toEqual([
        expect.stringMatching(new RegExp(`^flockmq: .*127\\.0\\.0\\.1(:| port )${port} `)),
      ])
      expect(code).toBe(1)
      expect(existsSync(join(data, 'flockmq.pid'))).toBe(false)
    },
  )

  test('unreadable RPC certificates', async () => {
    const set = ['cert', 'key', 'ca'].flatMap((name) => ['--set', `rpc.tls.${name}=/nowhere/${name}.pem`])
    const { code, stderr } = await runCli(['start', '--data', newPath(), ...ANY_PORTS, ...set])
    expect(stderr).toMatch(/^flockmq: rpc\.tls\.cert: cannot read "\/nowhere\/cert\.pem": ENOENT[^\n]*\n$/)
    expect(code).toBe(1)
  })

  test('a directory with foreign content', async () => {
    const data = newPath()
    mkdirSync(data)
    writeFileSync(join(data, 'photo.jpg'), 'x')
    const { code, stderr } = await runCli(['start', '--data', data, ...ANY_PORTS])
    expect(code).toBe(1)
    expect(stderr).toBe(
      `flockmq: Cannot use the data directory "${data}": it contains other files (photo.jpg) and no flockmq.json; choose an empty or new directory\n`,
    )
    expect(readdirSync(data)).toEqual(['photo.jpg'])
  })

  // Root can write everywhere, except in the kernel's own file systems.
  test('an unwritable directory', async () => {
    const readOnly = newPath()
    mkdirSync(readOnly, { mode: 0o555 })
    const folders = process.getuid?.() === 0 ? ['/sys/flockmq', '/proc/flockmq'] : [readOnly, join(readOnly, 'data')]
    for (const data of folders) {
      const { code, stderr } = await runCli(['start', '--data', data, ...ANY_PORTS])
      expect(code).toBe(1)
      expect(stderr).toMatch(
        /^flockmq: Cannot use the data directory "[^"]+": (permission denied: "[^"]+" belongs to user .+|the file system is read-only; .+|it cannot be created there)\n$/,
      )
    }
  })

  test('all configuration errors are reported together', async () => {
    const data = newPath()
    const file = join(root, 'wrong.yml')
    writeFileSync(file, 'api:\n  prot: 1\nlog:\n  level: loud\n')
    const commands = [
      ['start', '--data', data],
      ['start', '--daemon', '--data', data],
      ['config', 'check'],
    ]
    for (const { code, stdout, stderr } of await Promise.all(commands.map((args) => runCli([...args, '-c', file])))) {
      expect({ code, stdout }).toEqual({ code: 2, stdout: '' })
      expect(stderr.split('\n')).toEqual([
        expect.stringContaining(`flockmq: api.prot (${file}:2): unknown key; did you mean api.port?`),
        expect.stringContaining(`flockmq: log.level (${file}:4): "loud" is not allowed; must be one of error, warn`),
        '',
      ])
    }
    expect(existsSync(data)).toBe(false)
  })

  test('a missing file, named by option or environment', async () => {
    const line = 'flockmq: Cannot read the configuration file "/nowhere.yml": there is no such file\n'
    expect(await runCli(['config', 'check', '-c', '/nowhere.yml'])).toMatchObject({ code: 2, stderr: line })
    expect(await runCli(['config', 'check'], { env: { FLOCKMQ_CONFIG: '/nowhere.yml' } })).toMatchObject({
      code: 2,
      stderr: line,
    })
  })

  const wrong = [
    'strat',
    'start --wrong',
    'start x',
    'passwd',
    'config',
    'config chekc',
    'stop --timeout x',
    'ranges --service x',
  ]
  test.each(wrong)('the command line %s', async (line) => {
    const written = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    const code = await run(line.split(' '))
    const text = written.mock.calls.map(([chunk]) => chunk).join('')
    written.mockRestore()
    expect(code).toBe(2)
    expect(text.length).toBeGreaterThan(20)
    expect(text).not.toMatch(/\n\s+at /)
  })
})

describe('config and help', () => {
  test('config check, print, schema, example', async () => {
    expect(await runCli(['config', 'check'])).toEqual({
      code: 0,
      stdout: expect.stringMatching(/^The configuration is valid\.\nnote: mqtt\.listeners\.ws: .*\n$/),
      stderr: '',
    })
    const print = await runCli(['config', 'print', '--set', 'api.token=hush'], { env: { FLOCKMQ_LOG_LEVEL: 'warn' } })
    expect(print.stdout).toContain('  level: warn # env\n')
    expect(print.stdout).not.toContain('hush')
    expect(JSON.parse((await runCli(['config', 'print', '--json', '--data', '/x'])).stdout).config.node.data).toBe('/x')
    expect(JSON.parse((await runCli(['config', 'schema'])).stdout).properties.api).toBeTruthy()
    expect((await runCli(['config', 'example', '--cluster'])).stdout).toBe(exampleFile('cluster'))
    expect((await runCli(['config', 'example'])).stdout).toBe(exampleFile())
    expect(await runCli(['config', 'check', '-c', 'conf/standalone.yml'])).toMatchObject({ code: 0 })
  })

  test('output is not truncated when the reader of a pipe is slow', async () => {
    const schema = await runCli(['config', 'schema'], { prefix: ['sh', '-c', '"$0" "$@" | { sleep 1; cat; }'] })
    expect(schema.stdout.length).toBeGreaterThan(64 * 1024)
    expect(JSON.parse(schema.stdout).properties.api).toBeTruthy()
  })

  test('--version includes the build id', async () => {
    expect(await runCli(['--version'])).toEqual({ code: 0, stdout: `${builtVersion()}\n`, stderr: '' })
  })

  test('the help of every command has examples', async () => {
    const pathsBelow = (command: AnyCommand, path: string[]): string[][] => {
      return [path, ...command.commands.flatMap((each) => pathsBelow(each, [...path, each.name()]))]
    }
    const written = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
    for (const path of pathsBelow(
      createProgram(() => {}),
      [],
    )) {
      written.mockClear()
      expect(await run([...path, '--help'])).toBe(0)
      const text = written.mock.calls.map(([chunk]) => chunk).join('')
      expect(text).toMatch(new RegExp(`Examples:\\n  \\$ .*flockmq ${path.join(' ')}`.trimEnd()))
    }
    written.mockRestore()
  })
})

describe('passwd', () => {
  const login = (file: string) =>
    runCli(['config', 'check', '--set', `plugins.auth=file`, '--set', `plugins.authFile.path=${file}`])

  test('keeps a name with a / whole if the configuration has tenantFromUser off', async () => {
    const [file, config] = [newPath(), newPath()]
    writeFileSync(config, 'plugins: { tenantFromUser: false }')
    const run = (...words: string[]) => runCli(['passwd', file, ...words, '-c', config], { input: 'x' })
    expect((await run('acme/bob', '--stdin')).stdout).toBe('added default/acme/bob\n')
    expect(parse(readFileSync(file, 'utf8')).users).toEqual([{ name: 'acme/bob', password: expect.any(String) }])
    expect((await run('acme/bob', '--delete')).stdout).toBe('deleted default/acme/bob\n')
  })

  test('adds, changes and deletes one user and leaves the rest of the file alone', async () => {
    const file = newPath()
    expect((await runCli(['passwd', file, 'alice', '--stdin'], { input: 'secret one\nnot read\n' })).stdout).toBe(
      'added default/alice\n',
    )
    expect(statSync(file).mode & 0o777).toBe(0o600)
    writeFileSync(file, `# people\n${readFileSync(file, 'utf8')}`)
    const args = ['passwd', file, 'acme/bob']
    expect((await runCli([...args, '--stdin'], { input: 'x' })).stdout).toBe('added acme/bob\n')
    const before = parse(readFileSync(file, 'utf8')).users
    expect(before).toEqual([
      { name: 'alice', password: expect.stringMatching(/^\$scrypt\$/) },
      { name: 'bob', tenant: 'acme', password: expect.stringMatching(/^\$scrypt\$/) },
    ])
    const stored = parseStoredPassword(before[0].password)!
    expect(await verifyPassword(stored, Buffer.from('secret one'))).toBe(true)

    expect((await runCli(['passwd', file, 'alice', '--stdin'], { input: 'two\r\n' })).stdout).toBe(
      'changed default/alice\n',
    )
    expect((await runCli(['passwd', file, 'bob', '--tenant', 'acme', '--delete'])).stdout).toBe('deleted acme/bob\n')
    const after = parse(readFileSync(file, 'utf8')).users
    expect(after).toHaveLength(1)
    expect(await verifyPassword(parseStoredPassword(after[0].password)!, Buffer.from('two'))).toBe(true)
    expect(readFileSync(file, 'utf8')).toMatch(/^# people\n/)
    expect((await login(file)).code).toBe(0)
  })

  // `script` gives the command a terminal.
  const script = spawnSync('script', ['--version']).status === 0
  test.skipIf(!script)('prompts twice on a terminal without echoing the password', async () => {
    const file = newPath()
    const command = `${process.execPath} ${await builtMain()} passwd ${file} carol`
    const terminal = new CliProcess(spawn('script', ['-qec', command, '/dev/null']))
    await terminal.waitFor(/Password: /)
    terminal.child.stdin!.write('tops\u007fsecret\r')
    await terminal.waitFor(/Again: /)
    terminal.child.stdin!.write('topsecret\r')
    const { code, stdout } = await terminal.finished
    expect(stdout.replaceAll('\r', '')).toBe('Password: \nAgain: \nadded default/carol\n')
    expect(code).toBe(0)
    const [{ password }] = parse(readFileSync(file, 'utf8')).users
    expect(await verifyPassword(parseStoredPassword(password)!, Buffer.from('topsecret'))).toBe(true)
  })

  test('an invalid users file is left unchanged', async () => {
    const file = newPath()
    writeFileSync(file, 'users: 5\n')
    const { code, stderr } = await runCli(['passwd', file, 'alice', '--stdin'], { input: 'x' })
    expect(code).toBe(1)
    expect(stderr).toMatch(/^flockmq: [^\n]+\n$/)
    expect(readFileSync(file, 'utf8')).toBe('users: 5\n')
  })

  test('rejected commands do not create the file', async () => {
    const file = newPath()
    const stdin = { input: 'x\n' }
    const refused = await Promise.all([
      runCli(['passwd', file, 'alice', '--delete']),
      runCli(['passwd', file, 'a', '--tenant', 'x/y', '--stdin'], stdin),
      runCli(['passwd', file, 'alice', '--stdin'], { input: '\n' }),
      runCli(['passwd', file, 'alice']),
      runCli(['passwd', '/nowhere/x', 'alice', '--stdin'], stdin),
    ])
    expect(refused.map(({ code, stdout, stderr }) => `${code} ${stdout}${stderr}`)).toEqual([
      `1 flockmq: There is no user "default/alice" in "${file}"\n`,
      '2 flockmq: Invalid tenant name "x/y": use 1 to 64 letters, digits and _ . : @ -\n',
      '2 flockmq: An empty password is not allowed: nothing was changed\n',
      '2 flockmq: Cannot prompt for a password without a terminal: use --stdin with passwd, or --password-file\n',
      expect.stringMatching(/^1 flockmq: Cannot change "\/nowhere\/x": ENOENT[^\n]*\n$/),
    ])
    expect(existsSync(file)).toBe(false)
  })
})
