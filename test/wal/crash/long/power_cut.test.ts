// This folder tests the log against power cuts, kills and failing I/O. This file cuts the power at each file operation
// of five workloads on a simulated disk (sim_disk.ts defines the fault model). After each crash, every acknowledged
// append must be present, no record may be invented, and the log must accept appends. A usual run samples the
// possible disk images; the soak checks all of them.

