import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { CommandError, EXIT } from '../command/exit.ts'
import { type ConfigFlags, loadFlags } from '../command/load-config.ts'
import { type Failure, printFailure } from '../command/report-error.ts'
import { LOG_FILE, prepareDataDirectory } from '../data-dir/data-dir.ts'
import { dataDirectoryError } from '../data-dir/errors.ts'
import { findHolder, inUse } from '../data-dir/lock.ts'

/** The start-up result that the background process sends to its parent over IPC. */
export type DaemonMessage = { type: 'ready'; pid: number; warnings?: string[] } | ({ type: 'failed' } & Failure)

const START_SECONDS_MAX = 120

/** Starts a node in a detached process, waits until it is ready, and prints its pid and why it cannot join. */
export async function startDaemon(flags: ConfigFlags): Promise<number> {
  // Check the configuration and the lock first, so that these errors appear on the terminal before anything is spawned.
  const { config } = loadFlags(flags)
  const directory = prepareDataDirectory(config.node.data)
  if (findHolder(directory)) throw inUse(directory)
  const logFile = join(directory, LOG_FILE)
  const child = spawnDetached(flags, directory, logFile)
  const message = await waitForMessage(child, logFile)
  child.disconnect()
  child.unref()
  if (message.type === 'failed') throw new CommandError(message.exitCode, message.message)
  for (const warning of message.warnings ?? []) printFailure(`warning: ${warning}`)
  process.stdout.write(`${message.pid}\n`)
  return EXIT.ok
}

function spawnDetached(flags: ConfigFlags, directory: string, logFile: string): ChildProcess {
  const args = ['start', ...(flags.config === undefined ? [] : ['--config', flags.config])]
  for (const setting of flags.set ?? []) args.push('--set', setting)
  if (flags.data !== undefined) args.push('--data', flags.data)
  if (flags.acceptLoss) args.push('--accept-loss')
  for (const seed of flags.seed ?? []) args.push('--seed', seed)
  let log: number
  try {
    log = openSync(logFile, 'a', 0o640)
  } catch (error) {
    throw dataDirectoryError(directory, error)
  }
  const child = spawn(process.execPath, [...process.execArgv, process.argv[1]!, ...args], {
    detached: true,
    stdio: ['ignore', log, log, 'ipc'],
  })
  closeSync(log)
  return child
}

function waitForMessage(child: ChildProcess, logFile: string): Promise<DaemonMessage> {
  return new Promise((resolve, reject) => {
    const fail = (reason: string) => {
      reject(new CommandError(EXIT.failed, `Cannot start in the background: ${reason}; see "${logFile}"`))
    }
    const timer = setTimeout(() => {
      child.kill('SIGKILL')
      fail(`not ready within ${START_SECONDS_MAX} seconds`)
    }, START_SECONDS_MAX * 1000)
    child.once('message', (message) => {
      clearTimeout(timer)
      resolve(message as DaemonMessage)
    })
    child.once('error', (error) => fail(error.message))
    child.once('exit', (code, signal) => {
      clearTimeout(timer)
      fail(`the process exited (${signal ?? `exit code ${code}`})`)
    })
  })
}

/**
 * Sends the start-up result to the `start --daemon` process that spawned this one. Does nothing if no parent is
 * connected.
 */
export function notifyParent(message: DaemonMessage): Promise<void> {
  return new Promise((resolve) => {
    if (!process.send || !process.connected) resolve()
    else process.send(message, undefined, {}, () => resolve())
  })
}
