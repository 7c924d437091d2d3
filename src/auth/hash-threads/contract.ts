/** A password to hash on a worker thread. */
export type HashJob = { password: Uint8Array; salt: Uint8Array; hashBytes: number } & (
  | { kind: 'bcrypt'; log2Cost: number }
  | { kind: 'argon2id'; memoryKiB: number; passes: number; parallel: number }
)
