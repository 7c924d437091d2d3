import type { Command, Finish } from '../../../command/commander.ts'
import { declareDoctor } from './declaration.ts'

/** Adds `flockmq doctor`, whose code is imported only when it runs. */
export function addDoctor(program: Command, finish: Finish): void {
  declareDoctor(program).action(async (flags) => finish(await (await import('./run.ts')).doctor(flags)))
}
