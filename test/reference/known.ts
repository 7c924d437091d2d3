export const KNOWN_KINDS: string[] = []
