import type { Command, Finish } from '../../../command/commander.ts'
import { declarePub, declareRequest, declareSub } from './declaration.ts'

/** Adds `pub`, `sub` and `request`. The MQTT client is imported only when they run, so that other commands start faster. */
export function addMessages(program: Command, finish: Finish): void {
  declarePub(program).action(async (flags) => finish(await (await import('./pub.ts')).pub(flags)))
  declareSub(program).action(async (flags) => finish(await (await import('./sub.ts')).sub(flags)))
  declareRequest(program).action(async (flags) => finish(await (await import('./request.ts')).request(flags)))
}
