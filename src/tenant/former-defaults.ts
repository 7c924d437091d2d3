/** The defaults up to release 0.8.0. It stored them with sessions and roles as if they had been set. */

export const FORMER_SESSION_EXPIRY_SECONDS: number = 7 * 86_400
export const FORMER_QUEUE_LIMITS = { messagesMax: 10_000, bytesMax: 67_108_864 } as const
/** The limits of the role for back ends that `flockmq init` names. */
export const FORMER_BACKEND_LIMITS = { queueMessagesMax: 1_000_000, queueBytesMax: 1_073_741_824 } as const
