/** The results of the publish stage's rules step. */
import type { Message } from '../../../domain/message.ts'

export interface Problem {
  field: 'topic' | 'payload' | 'retain'
  why: string
}

/** What the rules made of one message. All resulting messages keep its QoS, publisher and timestamp. */
export interface Ruling {
  /** The message as the rules left it, or null if it is dropped or refused. */
  message: Message | null
  outputs: readonly Output[]
  /** The reason for the publisher, if the message is refused. */
  refusal: string | null
  /** Set if a rule has failed, and the input must be kept. */
  deadLetter?: PendingDeadLetter | undefined
  /**
   * Set if the rules decide later which outputs to publish. The message and the built-in outputs do not wait for that.
   * It returns the function to call if those fail.
   */
  hold: ((held: HeldOutputs) => (error: Error) => void) | null
}

export interface PendingDeadLetter {
  /** Returns the error for a publisher if the rule's dead letters are stopped, because disk space is short. */
  refusal(): Error | null
  /** Resolves when the dead letter is committed. */
  store(input: Message): Promise<unknown>
}

/** Outputs that have passed the quotas, and wait for the rules' decision. */
export interface HeldOutputs {
  readonly input: Message
  readonly outputs: readonly Output[]
  /** False if the input was accepted earlier, and is repeated only after a temporary failure. */
  readonly hasPublisher: boolean
  /** False if a receiver may have missed a routed output, although no failure is reported. */
  readonly isComplete: boolean
  /** Resolves with null when the outputs may be routed, or else with the error. */
  awaitMatchLease(): Promise<Error | null>
  /** Routes the wanted outputs and discards the rest. Call it once. `done` gets the outcome of their writes, at any QoS. */
  route(isWanted: (output: Output) => boolean, done: (error: Error | null) => void): void
  /** Allows the acknowledgement, or fails the publish. Only the first call counts. */
  finish(error: Error | null): void
}

/** A further message that a rule publishes. `rule` and `item` identify it among the outputs of its input. */
export interface Output {
  readonly message: Message
  readonly rule: string
  readonly item: number
  /** A built-in output is retained reliably at any QoS. Its failure goes to {@link failed}, and not to the publisher. */
  readonly isBuiltIn: boolean
  failed(problem: Problem): void
}
