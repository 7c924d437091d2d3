import { engineContract } from './contract.ts'
import { OpeningEngine } from './disk-engine.ts'
import { oldCursors } from './old-cursors.ts'

// Each engine starts a thread and creates files, which takes 40 to 100 ms.

engineContract('rocksdb', () => new OpeningEngine())
oldCursors('rocksdb', () => new OpeningEngine())
