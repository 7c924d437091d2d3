import type { Command, Finish } from '../../../command/commander.ts'
import { declareBackup, declareRestore, declareSalvage } from './declaration.ts'

/** Adds `backup`, `restore` and `salvage`. Their code is imported only when they run, so that other commands start without protobuf. */
export function addBackup(program: Command, finish: Finish): void {
  const { create, verify, list } = declareBackup(program)
  create.action(async (file, flags) => finish(await (await import('./create.ts')).createBackup(file, flags)))
  verify.action(async (file, flags) => finish(await (await import('./verify.ts')).verify(file, flags)))
  list.action(async (directory, flags) => finish(await (await import('./list.ts')).list(directory, flags)))
  declareRestore(program).action(async (file, flags) =>
    finish(await (await import('./restore.ts')).restore(file, flags)),
  )
  declareSalvage(program).action(async (directory, file, flags) =>
    finish(await (await import('./salvage/run.ts')).salvage(directory, file, flags)),
  )
}
