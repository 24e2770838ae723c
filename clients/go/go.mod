module phxqueue

go 1.24
