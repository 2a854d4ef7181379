/** Taken when the package loads: the fake timers of Jest replace `process.nextTick`, and calls would hang. */
export const nextTick: typeof process.nextTick = process.nextTick;
