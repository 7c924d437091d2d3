/** What the key spaces share of the command `remove-tenant` (since 0.6.0). */
import { compareBytes, earlierEnd, laterStart } from '../engine/bytes.ts'
import type { Bounds, Span, Write } from '../engine/engine.ts'
import type { MutateContext, Mutation, Reader } from './coprocessor.ts'
import { PendingWritesReader } from './pending-writes-reader.ts'

export interface TenantRemoval {
  type: 'remove-tenant'
}

/** `next` is the key of the next step, which may be in another range. It is null after the last step. */
export interface StepResponse {
  type: 'step'
  next: Uint8Array | null
}

export interface TenantRemover<Removal, Effect> {
  /** Returns the tenant's keys that the command's step and the later ones cover, in all ranges. */
  spanOf(command: Removal): Span
  /** Deletes a bounded first part of `span`, which is inside the range. `stoppedAt` is where the rest begins, if any is left. */
  remove(
    span: Span,
    reader: Reader,
    context: MutateContext,
  ): { writes: Write[]; effects: Effect[]; stoppedAt: Uint8Array | null }
}

type Mutate<Command, Response, Effect> = (
  commands: readonly Command[],
  reader: Reader,
  context: MutateContext,
) => Mutation<Response, Effect>

export function isTenantRemoval({ type }: { type: string }): boolean {
  return type === 'remove-tenant'
}

/**
 * Adds `remove-tenant` to a state machine. The command is applied as if it had a log entry of its own, because `mutate`
 * caches records, and would write those of the tenant back.
 */
export function withTenantRemoval<Command extends { type: string }, Removal extends TenantRemoval, Response, Effect>(
  mutate: Mutate<Command, Response, Effect>,
  remover: TenantRemover<Removal, Effect>,
): Mutate<Command | Removal, Response | StepResponse, Effect> {
  return (commands, reader, context) => {
    if (!commands.some(isTenantRemoval)) return mutate(commands as readonly Command[], reader, context)
    const pending = new PendingWritesReader(reader)
    const parts = runsOf(commands).map((run): Mutation<Response | StepResponse, Effect> => {
      const part = isTenantRemoval(run[0]!)
        ? applyRemoval(remover, run[0] as Removal, pending, context)
        : mutate(run as Command[], pending, context)
      pending.add(0, part.writes)
      return part
    })
    return {
      writes: parts.flatMap(({ writes }) => writes),
      responses: parts.flatMap(({ responses }) => responses),
      effects: parts.flatMap(({ effects }) => effects),
      urgent: true,
    }
  }
}

/** Divides a batch into single removals and the runs of other commands between them. */
function runsOf<Command extends { type: string }>(commands: readonly Command[]): Command[][] {
  const runs: Command[][] = []
  for (const command of commands) {
    const run = runs.at(-1)
    if (run === undefined || isTenantRemoval(run[0]!) || isTenantRemoval(command)) runs.push([command])
    else run.push(command)
  }
  return runs
}

function applyRemoval<Removal, Effect>(
  remover: TenantRemover<Removal, Effect>,
  command: Removal,
  reader: Reader,
  context: MutateContext,
): Mutation<StepResponse, Effect> {
  const { span, next } = partIn(context.boundary, remover.spanOf(command))
  const { writes, effects, stoppedAt } = remover.remove(span, reader, context)
  // This write deletes nothing. Even a span without keys must be erased, because the disk may hold their earlier values.
  writes.push({ type: 'deleteRange', start: span.start, end: span.start, erases: span })
  return { writes, effects, responses: [{ type: 'step', next: stoppedAt ?? next }] }
}

/** Returns the part of `whole` that is inside a range, and the key at which `whole` continues in the next range. */
export function partIn(boundary: Bounds, whole: Span): { span: Span; next: Uint8Array | null } {
  const span = { start: laterStart(whole.start, boundary.start)!, end: earlierEnd(whole.end, boundary.end)! }
  return { span, next: compareBytes(span.end, whole.end) < 0 ? span.end : null }
}
