module gonames

go 1.24
