module backoffice

go 1.24

require phxqueue v0.0.0

replace phxqueue => ../../../../../clients/go
