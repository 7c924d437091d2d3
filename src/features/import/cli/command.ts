import type { Command, Finish } from '../../../command/commander.ts'
import { declareImport } from './declaration.ts'

/** Adds `flockmq import`, whose code is imported only when it runs. */
export function addImport(program: Command, finish: Finish): void {
  const commands = declareImport(program)
  for (const origin of ['mosquitto', 'bifromq'] as const) {
    commands[origin].action(async (file, flags) =>
      finish(await (await import('./run.ts')).runImport(origin, file, flags)),
    )
  }
}
